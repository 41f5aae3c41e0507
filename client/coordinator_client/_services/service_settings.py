"""Reads and writes the settings of a service (docs/reference/keys.md).

The settings list the service's proxies, which callers use in place of its instances.

    /services/<service>/settings   a JSON object, owned by no session

A write preserves any fields that this version of the client does not know.
"""

import json
from collections.abc import Iterable
from typing import Any

from coordinator_client._model import calls
from coordinator_client._model.values import KeyValue
from coordinator_client._services.instances import (
    Instance,
    InstanceState,
    changed,
    service_prefix,
    validate_for_callers,
    validate_service,
)
from coordinator_client.errors import InvalidArgument, RequestRefused
from coordinator_common import validation
from coordinator_common.addresses import host_and_port
from coordinator_common.services import service_reader as reader
from coordinator_common.services.service_rules import (
    PROXIES,
    PROXIES_MAX,
    portable_service,
    proxy_id,
)


def settings_key(service: str) -> str:
    """Returns the key of the settings of a service."""
    return f"{service_prefix(service)}settings"


def read_proxies(service: str, kv: KeyValue | None) -> tuple[Instance, ...]:
    """Returns the proxies in the settings of a service; ignores invalid ones."""
    if kv is None:
        return ()
    return tuple(
        changed(Instance.from_fields(service, id, fields, kv, InstanceState()), proxy=True)
        for id, fields in reader.read_proxies(reader.parse_object(kv.value) or {}).items()
    )


def make_proxies(service: str, given: Iterable[str | Instance]) -> tuple[Instance, ...]:
    """Converts proxies, each given as host:port or as an Instance, to instances; raises InvalidArgument if invalid."""
    if isinstance(given, str | bytes | Instance) or not isinstance(given, Iterable):
        raise InvalidArgument(f"proxies is {validation.shown(given)}, not a sequence")
    found: dict[str, Instance] = {}
    for proxy in given:
        if isinstance(proxy, str):
            address, port = host_and_port(calls.parse_endpoint(proxy))
            proxy = Instance(service, proxy_id(address, port), address, port)
        if not isinstance(proxy, Instance):
            raise InvalidArgument(
                f"proxies contains {validation.shown(proxy)}, which is not host:port"
            )
        if portable_service(proxy.service) != portable_service(validate_service(service)):
            raise InvalidArgument(
                f"proxies contains {proxy.id} of another service, {proxy.service}"
            )
        if proxy.id in found:
            raise InvalidArgument(f"proxies contains {proxy.id} twice")
        found[proxy.id] = validate_for_callers(proxy)
    if len(found) > PROXIES_MAX:
        raise InvalidArgument(f"proxies contains {len(found)}, more than {PROXIES_MAX}")
    return tuple(found.values())


def with_proxies(settings: KeyValue | None, proxies: Iterable[Instance]) -> bytes | None:
    """Returns the value of the settings key with these proxies; None if no settings are left.

    Raises RequestRefused if the current value can't be parsed, so that it is not overwritten and lost.
    """
    fields: dict[str, Any] | None = (
        {} if settings is None else validation.json_object(settings.value)
    )
    if fields is None:
        raise RequestRefused(
            f"{settings.name if settings else ''} does not hold a JSON object; delete it first"
        )
    before = fields.copy()
    fields.pop(PROXIES, None)
    written = [json.loads(proxy.to_json()) for proxy in proxies]
    if written:
        fields[PROXIES] = [
            {name: value for name, value in proxy.items() if name != "service" and value != {}}
            for proxy in written
        ]
    if settings is not None and fields and fields == before:
        return settings.value
    return (
        json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode() if fields else None
    )
