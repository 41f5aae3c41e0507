"""Serves `PUT snapshot`, which restores an archive with ordinary writes. DESIGN.md lists what is restored."""

import asyncio
import zlib
from collections.abc import Iterable

import msgspec
import structlog
from aiohttp import web

from coordinator.access.user_node import UserNode
from coordinator.catalog import ownership
from coordinator.catalog.encoding import checks_prefix, definition_key, state_key
from coordinator.catalog.health import has_agent
from coordinator.catalog.instances import NODES, ROOT, Instance, portable_id
from coordinator.catalog.writing import writes
from coordinator.errors import RequestError, Status
from coordinator.gateways.consul.autopilot import AUTOPILOT
from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.saved_state import (
    PAGE_KEYS_MAX,
    PAGE_SIZE_BYTES,
    Page,
    Saved,
    SavedInstance,
    is_external,
    read_archive,
    stored_keys,
)
from coordinator.gateways.consul.services.prepared_queries import QUERIES
from coordinator.gateways.consul.services.records import INTERFACE
from coordinator.plugins.interface import Host
from coordinator.state.commands import (
    Compare,
    DeleteRange,
    DetailedPut,
    Operator,
    Put,
    Range,
    Selector,
    Target,
    Txn,
    unchanged,
)
from coordinator.state.model import SYSTEM, Cause
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator.work.steps import TimeSlicer
from coordinator.work.workers import TOO_MUCH_WORK
from coordinator_common.sizes import size_text

ARCHIVE_SIZE_BYTES_MAX = 64 * 1024 * 1024
READ_S = 60.0
"""How much CPU time reading an archive may take."""
_OTHER_WAY = "give the archive's state.bin to `coordinator restore`"
_NOT_CONSULS = (ROOT, b"/system/")

log = structlog.get_logger()


class Restores:
    """Serves `PUT snapshot`, with at most one restore at a time on this node."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._running = asyncio.Lock()
        self.routes = (Route("PUT", "snapshot", self.restore),)

    async def restore(self, call: Call) -> web.Response:
        call.node.require_root()
        prefix = call.settings.consul_prefix.encode()
        if any(own.startswith(prefix) or prefix.startswith(own) for own in _NOT_CONSULS):
            raise ConsulError(501, f"consul_prefix includes the cluster's own keys: {_OTHER_WAY}")
        if self._running.locked():
            raise ConsulError(429, "This node is restoring another snapshot")
        async with self._running:
            ranges = [with_prefix(prefix), with_prefix(QUERIES), with_prefix(AUTOPILOT)]
            saved = await self._read(call, ranges)
            await call.node.read(local=False, min_revision=0, deadline=call.deadline)
            log.warning("restoring Consul's data from a snapshot", user=call.node.user)
            try:
                slicer = TimeSlicer(call.node.user)
                for packed in saved.pages:
                    await slicer.pause()
                    await _restore_page(call, zlib.decompress(packed), slicer)
                refused = await self._restore_nodes(call, saved, slicer)
            except RequestError as error:
                text = f"The snapshot is only partly restored; restore it again: {error.message}"
                raise ConsulError(500, text) from None
        if refused:
            raise ConsulError(
                500,
                f"The snapshot is restored, except for {len(refused)} entries of the catalog, such as "
                f"{refused[0]}: their authors may not write them now",
            )
        return reply()

    async def _read(self, call: Call, ranges: list[Selector]) -> Saved:
        archive, most = bytearray(), ARCHIVE_SIZE_BYTES_MAX
        try:
            while max(len(archive), call.request.content_length or 0) <= most:
                async with asyncio.timeout(call.node.timing.client_stall_ms / 1000):
                    if not (part := await call.request.content.readany()):
                        break
                archive += part
            else:
                raise ConsulError(413, f"An archive may have {size_text(most)}: {_OTHER_WAY}")
        except TimeoutError:
            raise ConsulError(408, "The rest of the archive did not arrive") from None
        arguments = archive, call.settings.consul_prefix, ranges
        try:
            saved = await self._host.workers.run(
                call.node.user, read_archive, *arguments, limit_s=READ_S
            )
        except RequestError as error:
            if error.reason == TOO_MUCH_WORK:
                raise ConsulError(413, f"The snapshot is too large: {_OTHER_WAY}") from None
            raise
        # Check the caller's token again: it may have been revoked during a slow upload.
        call.caller.check()
        return saved

    async def _restore_nodes(self, call: Call, saved: Saved, slicer: TimeSlicer) -> list[str]:
        """Restores the Consul nodes that were registered with `catalog/register`, and their services.

        If such a node exists now but is not in the snapshot, it is removed.

        Returns the instances that could not be restored, because their authors may no longer write them.
        """
        catalog, refused = call.catalog, []
        await catalog.reach(call.node.state.revision, call.deadline)
        present = []
        for record in catalog.service(NODES):
            present += [record.node] if is_external(record) else []
            await slicer.step()
        for node in dict.fromkeys([*saved.external, *present]):
            await slicer.step()
            if (found := catalog.instance(NODES, portable_id(node))) and has_agent(found):
                continue
            there = {
                (i.service, i.id): i for i in catalog.on_node(node) if i.interface == INTERFACE
            }
            for encoded in saved.nodes.get(node, ()):
                wanted = msgspec.msgpack.decode(encoded, type=SavedInstance)
                now = there.pop((wanted.service, wanted.id), None)
                if not await self._restore_instance(call, wanted, now):
                    refused.append(f"{wanted.service}/{wanted.id}")
                await slicer.step()
            # Delete the node's record last, because a retry of the restore needs the record to find the node.
            for service, id in sorted(there, key=lambda pair: pair[0] == NODES):
                keys = [Selector(key(service, id)) for key in (definition_key, state_key)]
                keys.append(with_prefix(checks_prefix(service, id)))
                await _write(call.node, (DeleteRange(k, cause=Cause.DEREGISTERED) for k in keys))
        return refused

    async def _restore_instance(
        self, call: Call, wanted: SavedInstance, now: Instance | None
    ) -> bool:
        """Restores an instance, and returns whether that was permitted.

        Some instances affect other services, but only as far as the user who registered them (the author) has rights to
        those services. Such an instance is written as its original author, because root's rights could widen the
        effect. The result is False if the author may no longer write the instance.
        """
        state, user = call.node.state, call.node
        stored = {} if now is None else stored_keys(now, state.get)
        changed = {key: value for key, value in wanted.values.items() if stored.get(key) != value}
        definition = definition_key(wanted.service, wanted.id)
        deletes = [DeleteRange(Selector(key)) for key in stored if key not in wanted.values]
        if definition in changed and state.accounts.enabled and wanted.author != SYSTEM:
            call.node.require_root()
            user = self._host.acting_as(wanted.author).node
            if wanted.owned and not ownership.owns(user.rights, wanted.id):
                user = call.node
            elif wanted.plain and user.rights.missing(Put(definition, b"")):
                # The author may no longer write this service, so restore it as the system user. Delete the definition
                # first: if the system user only overwrote it, the restored value would be attributed to the key's
                # current author. Both writes are proposed in the same turn of the event loop, so that they share a log
                # entry and the instance stays listed.
                puts = (Put(key, value) for key, value in wanted.values.items())
                again = Txn((unchanged(definition, 0),), (*deletes, *puts))
                await asyncio.gather(
                    _write(call.node, [DeleteRange(Selector(definition))]),
                    _write(self._host.acting_as(SYSTEM).node, [again]),
                )
                return True
        try:
            await _write(user, [*deletes, *(Put(key, value) for key, value in changed.items())])
        except RequestError as error:
            if user is call.node or error.status is not Status.PERMISSION_DENIED:
                raise
            return False
        return True


async def _restore_page(call: Call, encoded: bytes, slicer: TimeSlicer) -> None:
    """Writes and deletes keys so that a range matches the encoded `Page`. Keys that belong to sessions are skipped."""
    page, after = msgspec.msgpack.decode(encoded, type=Page), b""
    while True:
        query = Range(page.keys, limit=PAGE_KEYS_MAX, start_after=after)
        found = call.node.state.range(query, PAGE_SIZE_BYTES, counted=False)
        assert isinstance(found, RangeResult)
        extra = (kv.key for kv in found.kvs if kv.key not in page.entries)
        await _write(call.node, (_unless_held(key, DeleteRange(Selector(key))) for key in extra))
        if not found.more:
            break
        after = found.kvs[-1].key
        await slicer.step()
    puts = [
        _unless_held(key, DetailedPut(key, value, flags=flags))
        for key, (value, flags) in page.entries.items()
        if (kv := call.node.state.get(key)) is None or (kv.value, kv.flags) != (value, flags)
    ]
    await _write(call.node.for_mirrors(), puts)


def _unless_held(key: bytes, change: Put | DeleteRange) -> Txn:
    return Txn((Compare(Selector(key), Operator.EQUAL, Target.SESSION, 0),), (change,))


async def _write(user: UserNode, changes: Iterable[Put | DeleteRange | Txn]) -> None:
    if operations := tuple(changes):
        await writes.run(user, Txn((), operations), None, user.timing.deadline())
