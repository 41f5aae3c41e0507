"""The endpoint `coordinator/import`, an addition to Consul's API.

It tells `import-consul` whether the caller's listings of keys and services are complete, and how much data the cluster
accepts.
"""

from aiohttp import web

from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.gateways.consul.calls import BODY_SIZE_BYTES_MAX, Call, Route, reply
from coordinator.gateways.consul.entries import Entries
from coordinator.state.commands import Range
from coordinator.state.view import with_prefix


async def describe(call: Call) -> web.Response:
    """Tells whether the caller sees all keys with a `prefix` and all services, and reports the size limits."""
    call.node.require_user()
    await call.read(catalog=True)
    keys = with_prefix(Entries(call).key_of(call.text("prefix").encode(errors="replace")))
    state = call.node.state
    return reply(
        {
            "SeesAllKeys": call.node.rights.missing(Range(keys)) is None,
            "SeesAllServices": call.catalog.shows(EVERY),
            "ValueSizeBytesMax": BODY_SIZE_BYTES_MAX,
            "StateSizeBytesMax": call.node.limits.state_size_bytes_max,
            "StateSizeBytes": state.size_bytes - state.history_size_bytes,
        }
    )


ROUTES = (Route("GET", "coordinator/import", describe),)
