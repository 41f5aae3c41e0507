"""Copies a store into another one, then mirrors its changes until it is stopped, and compares both."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from typing import Any

from coordinator.gateways.etcd.pb import kv_pb2, mvcc_pb2
from coordinator.tools.migration.report import Difference, Report, StoreError
from coordinator.tools.migration.store import Compacted, Store

LEASES_PERIOD_S = 1.0
"""How often leases in the target are renewed, while they exist in the source."""
TTL_S_MIN = 5
"""The shortest TTL in the target. It must be longer than the time between two renewals."""
OPS_MAX = 100
"""Operations in one transaction; etcd's limit is 128."""
SIZE_BYTES_MAX = 1024 * 1024
"""The size of one transaction; etcd's limit for a request is 1.5 MiB."""
OVERHEAD_BYTES = 64


class TargetNotEmpty(StoreError):
    """The target already has keys."""


def bounds(prefix: bytes) -> tuple[bytes, bytes]:
    """Returns `key` and `range_end` for all keys with a prefix."""
    stem = prefix.rstrip(b"\xff")
    if not stem:
        return prefix or b"\0", b"\0"
    return prefix, stem[:-1] + bytes((stem[-1] + 1,))


def put_of(kv: mvcc_pb2.KeyValue) -> kv_pb2.RequestOp:
    """Returns the operation that writes a key."""
    put = kv_pb2.PutRequest(key=kv.key, value=kv.value, lease=kv.lease)
    return kv_pb2.RequestOp(request_put=put)


def op_of(event: mvcc_pb2.Event) -> kv_pb2.RequestOp:
    """Returns the operation that repeats an event."""
    if event.type == mvcc_pb2.Event.PUT:
        return put_of(event.kv)
    return kv_pb2.RequestOp(request_delete_range=kv_pb2.DeleteRangeRequest(key=event.kv.key))


def key_of(op: kv_pb2.RequestOp) -> bytes:
    """Returns the key that an operation changes."""
    return op.request_put.key or op.request_delete_range.key


def transactions(ops: Sequence[kv_pb2.RequestOp]) -> Iterator[list[kv_pb2.RequestOp]]:
    """Yields operations in groups, one for each transaction. No group contains a key twice."""
    group: list[kv_pb2.RequestOp] = []
    keys: set[bytes] = set()
    size = 0
    for op in ops:
        key, op_size = key_of(op), op.ByteSize() + OVERHEAD_BYTES
        if group and (len(group) == OPS_MAX or size + op_size > SIZE_BYTES_MAX or key in keys):
            yield group
            group, keys, size = [], set(), 0
        group.append(op)
        keys.add(key)
        size += op_size
    if group:
        yield group


def compare(
    source: mvcc_pb2.KeyValue | None, target: mvcc_pb2.KeyValue | None
) -> Difference | None:
    """Returns the difference of a key, or None. `source`, `target`: None if the key is missing there."""
    if source is None or target is None:
        found = source or target
        assert found is not None
        return Difference(found.key, "is missing" if target is None else "should not be there")
    if source.value != target.value:
        return Difference(source.key, "has another value")
    if bool(source.lease) != bool(target.lease):
        return Difference(source.key, "has a lease in one of them only")
    return None


class Mirror:
    """Copies and mirrors a source to a target."""

    def __init__(
        self, source: Store, target: Store, prefix: bytes, progress: Callable[[int, int], None]
    ) -> None:
        """`progress` is called with the number of copied keys, and that of all."""
        self._source = source
        self._target = target
        self._bounds = bounds(prefix)
        self._progress = progress
        self._leases: set[int] = set()
        self.report = Report()

    async def copy(self, *, overwrite: bool) -> None:
        """Copies all keys at one revision. Raises StoreError, and TargetNotEmpty unless `overwrite` is set."""
        count, _ = await self._target.count(*self._bounds)
        if count and not overwrite:
            raise TargetNotEmpty(
                f"{self._target.name} has {count} keys there already; --overwrite replaces them"
            )
        total, revision = await self._source.count(*self._bounds)
        done = 0
        self._progress(done, total)
        async for kvs in self._source.pages(*self._bounds, revision):
            await self._grant_leases(kv.lease for kv in kvs)
            await self._write([put_of(self._without_ended_lease(kv)) for kv in kvs])
            done += len(kvs)
            self._progress(done, total)
        if count:
            await self._delete_others(revision)
        self.report.copied, self.report.revision = done, revision

    async def _delete_others(self, revision: int) -> None:
        """Deletes the keys that the source does not have."""
        _, now = await self._target.count(*self._bounds)
        deletes: list[kv_pb2.RequestOp] = []
        async for source, target in self._pairs(revision, now):
            if source is None and target is not None:
                delete = kv_pb2.DeleteRangeRequest(key=target.key)
                deletes.append(kv_pb2.RequestOp(request_delete_range=delete))
        await self._write(deletes)

    async def follow(self, stop: asyncio.Event) -> None:
        """Mirrors all changes until `stop` is set. Raises StoreError or Compacted."""
        applying = asyncio.create_task(self._apply())
        keeping = asyncio.create_task(self._keep_leases())
        stopping = asyncio.create_task(stop.wait())
        tasks: tuple[asyncio.Task[Any], ...] = (applying, keeping, stopping)
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in (applying, keeping):
                if task.done():
                    task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _apply(self) -> None:
        async for events in self._source.follow(*self._bounds, self.report.revision + 1):
            await self._grant_leases(event.kv.lease for event in events)
            for event in events:
                event.kv.CopyFrom(self._without_ended_lease(event.kv))
            applying = asyncio.ensure_future(self._apply_revision(events))
            try:
                await asyncio.shield(applying)
            except asyncio.CancelledError:
                # Finishes the revision, so that the report has the revision that the target is compared at.
                await applying
                raise

    async def _apply_revision(self, events: Sequence[mvcc_pb2.Event]) -> None:
        await self._write([op_of(event) for event in events])
        self.report.followed += 1
        self.report.revision = events[-1].kv.mod_revision

    async def _write(self, ops: Sequence[kv_pb2.RequestOp]) -> None:
        for group in transactions(ops):
            await self._target.write(group)

    # --- leases ---------------------------------------------------------------------------------------

    async def _grant_leases(self, leases: Iterable[int]) -> None:
        """Grants leases of the source in the target, with their remaining TTL."""
        for lease in sorted(set(leases) - self._leases - {0}):
            left = await self._source.remaining_ttl(lease)
            if left >= 0:
                await self._target.grant(lease, max(left, TTL_S_MIN))
                self._leases.add(lease)

    def _without_ended_lease(self, kv: mvcc_pb2.KeyValue) -> mvcc_pb2.KeyValue:
        """Returns the key; without its lease if that has ended. The deletion of the key follows as an event."""
        if kv.lease and kv.lease not in self._leases:
            kv.lease = 0
        return kv

    async def _keep_leases(self) -> None:
        """Renews the leases in the target that still exist in the source. The others then expire."""
        while True:
            await asyncio.sleep(LEASES_PERIOD_S)
            for lease in sorted(self._leases):
                if await self._source.remaining_ttl(lease) < 0:
                    self._leases.discard(lease)
            if self._leases:
                await self._target.keep_alive(sorted(self._leases))

    # --- comparing ------------------------------------------------------------------------------------

    async def verify(self) -> None:
        """Compares the target with the source at the revision in the report."""
        report = self.report
        _, now = await self._target.count(*self._bounds)
        async for source, target in self._pairs(report.revision, now):
            report.count(compare(source, target))

    async def _pairs(
        self, revision: int, target_revision: int
    ) -> AsyncIterator[tuple[mvcc_pb2.KeyValue | None, mvcc_pb2.KeyValue | None]]:
        """Yields each key as it is in the source and in the target, ascending; None: it is missing."""
        source = _flat(self._source.pages(*self._bounds, revision))
        target = _flat(self._target.pages(*self._bounds, target_revision))
        one, other = await anext(source, None), await anext(target, None)
        while one is not None or other is not None:
            if other is None or (one is not None and one.key < other.key):
                yield one, None
                one = await anext(source, None)
            elif one is None or other.key < one.key:
                yield None, other
                other = await anext(target, None)
            else:
                yield one, other
                one, other = await anext(source, None), await anext(target, None)


async def _flat(
    pages: AsyncIterator[Sequence[mvcc_pb2.KeyValue]],
) -> AsyncIterator[mvcc_pb2.KeyValue]:
    async for page in pages:
        for kv in page:
            yield kv


async def mirror(
    source: Store,
    target: Store,
    prefix: bytes,
    progress: Callable[[int, int], None],
    *,
    stop: asyncio.Event | None,
    overwrite: bool,
) -> Report:
    """Copies, mirrors changes until `stop` is set (None: not at all), and compares. Raises StoreError."""
    mirroring = Mirror(source, target, prefix, progress)
    await mirroring.copy(overwrite=overwrite)
    while stop is not None and not stop.is_set():
        try:
            await mirroring.follow(stop)
        except Compacted:
            # The mirror was too far behind, so everything is copied again.
            await mirroring.copy(overwrite=True)
    with contextlib.suppress(Compacted):
        await mirroring.verify()
        return mirroring.report
    raise StoreError(
        f"{source.name} has compacted revision {mirroring.report.revision}, so the copy can't be compared"
    )
