# Generated from coordinator_client/_async/core/keys.py by scripts/unasync.py; edit that file instead.
"""The part of the client for keys: reads, writes, transactions and watches."""

import builtins
from collections.abc import Callable, Generator
from typing import NoReturn

from coordinator_client import errors
from coordinator_client._model import calls
from coordinator_client._model import values as model
from coordinator_client._model.compares import selector
from coordinator_client._model.operations import Delete, Owner, put_fields
from coordinator_client._model.watch_cursor import WatchSpec
from coordinator_client._process import signals
from coordinator_client._sync.core import callbacks
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.expiring import put_expiring
from coordinator_client._sync.core.txn import Txn
from coordinator_client._sync.core.watch import Watch
from coordinator_client._sync.core.writes import Writes
from coordinator_client._transport import io_sync as io
from coordinator_client.pb import kv_pb2
from coordinator_common import validation

DELETED_KEYS_MAX = 100_000
"""The most keys that the cluster deletes in one revision."""
TOO_MUCH_WORK = "TOO_MUCH_WORK"
"""The `reason` in the error with which the cluster refuses to delete more than DELETED_KEYS_MAX keys."""
PART_KEYS_MAX = 5_000
"""The number of keys that `delete(in_parts=True)` deletes with one request."""
READ_ATTEMPTS_MAX = 3


def _continue_after(request: kv_pb2.RangeRequest, page: model.RangeResult) -> None:
    """Changes a request so that it returns the next page, at the same revision."""
    request.revision = request.min_revision = page.revision
    request.start_after = page.last


class Listing[Item]:
    """An iterator over items that are fetched page by page."""

    def __init__(self, items: Generator[Item]) -> None:
        self._items = items

    def __iter__(self) -> Generator[Item]:
        return self._items

    def __next__(self) -> Item:
        return self._items.__next__()

    def close(self) -> None:
        """Ends the iteration early."""
        self._items.close()

    def __bool__(self) -> NoReturn:
        raise TypeError(
            "nothing has been fetched yet, so this is neither true nor false: read it in a loop, or use "
            "range(…), whose result is true if there is any key"
        )


class KeySpace(io.LoopBound):
    """The keys of a cluster; a part of `Client`."""

    def __init__(self, connection: Connection, writes: Writes) -> None:
        self._connection = connection
        self._writes = writes

    def get(
        self,
        key: str | bytes,
        *,
        revision: int = 0,
        local: bool = False,
        min_revision: int = 0,
        timeout_s: float | None = None,
    ) -> model.KeyValue | None:
        """Returns a key with its value and metadata, or None if the key does not exist.

        With `revision`, the call returns the key as it was at that revision. With `local`, the node that gets the call
        answers from its own copy of the data, which may be outdated. With `min_revision`, the node waits until it has
        applied that revision. Raises Compacted if the history no longer has `revision`, and FutureRevision if
        `revision` does not exist yet.
        """
        # This does not call `range`, whose code for paging and retries would cost as much time as the rest of the call.
        request = kv_pb2.RangeRequest(
            selector=selector(key),
            revision=validation.whole(revision, "revision"),
            local=validation.flag(local, "local"),
            min_revision=validation.whole(min_revision, "min_revision"),
        )
        reply = self._connection.call(calls.RANGE, request, safe=True, timeout_s=timeout_s)
        kvs = reply.kvs
        return calls.key_value(kvs[0]) if kvs else None

    def range(
        self,
        key: str | bytes,
        *,
        prefix: bool = False,
        range_end: str | bytes | None = None,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        count_only: bool = False,
        delimiter: str | bytes = b"",
        local: bool = False,
        min_revision: int = 0,
        start_after: str | bytes = b"",
        timeout_s: float | None = None,
    ) -> model.RangeResult:
        """Returns the keys that start with `key` (with `prefix=True`) or lie in [key, range_end), at one revision.

        A large result is fetched in pages, and `timeout_s` applies to each page. To get keys as they arrive, use
        `range_all`. With `limit`, at most that many keys are returned. The result's `more` is then True if there are
        further keys, and `start_after=result.last` continues with them. With `delimiter`, keys that contain the
        delimiter after the prefix are not returned one by one. Like subdirectories, they are grouped by their text up
        to the delimiter, and the result's `children` lists the groups.
        """
        request = kv_pb2.RangeRequest(
            selector=selector(key, prefix=prefix, range_end=range_end),
            revision=validation.whole(revision, "revision"),
            limit=validation.whole(limit, "limit"),
            keys_only=validation.flag(keys_only, "keys_only"),
            count_only=validation.flag(count_only, "count_only"),
            delimiter=validation.to_bytes(delimiter, "delimiter"),
            local=validation.flag(local, "local"),
            min_revision=validation.whole(min_revision, "min_revision"),
            start_after=validation.to_bytes(start_after, "start_after"),
            columns=True,
        )
        for _ in builtins.range(READ_ATTEMPTS_MAX - 1):
            try:
                return self._read_pages(request, timeout_s)
            except errors.Compacted, errors.ClusterMismatch:
                # Unless the program chose the revision, all pages can be read again at a newer one.
                signals.pass_on()
                if revision:
                    raise
        return self._read_pages(request, timeout_s)

    def _read_pages(
        self, request: kv_pb2.RangeRequest, timeout_s: float | None
    ) -> model.RangeResult:
        """Returns everything that a request selects, fetched in as many pages as necessary."""
        page = first = self._page(request, timeout_s)
        if not first.more or len(first.kvs) + len(first.children) == request.limit:
            return first
        kvs, children = list(first.kvs), list(first.children)
        rest = kv_pb2.RangeRequest()
        rest.CopyFrom(request)
        while page.more and page.last:
            if request.limit:
                rest.limit = request.limit - len(kvs) - len(children)
                if not rest.limit:
                    break
            _continue_after(rest, page)
            page = self._page(rest, timeout_s, first.cluster_id)
            kvs += page.kvs
            children += page.children
        return model.RangeResult(
            tuple(kvs),
            first.count,
            page.more,
            first.revision,
            tuple(children),
            first.cluster_id,
        )

    @io.public
    def _page(
        self, request: kv_pb2.RangeRequest, timeout_s: float | None = None, cluster_id: int = 0
    ) -> model.RangeResult:
        """Returns one page; raises ClusterMismatch unless it is from `cluster_id`, the cluster of the earlier pages."""
        reply = self._connection.call(calls.RANGE, request, safe=True, timeout_s=timeout_s)
        page = calls.range_result(reply, request.revision or reply.header.revision)
        if cluster_id not in (0, page.cluster_id):
            raise errors.ClusterMismatch(
                "the cluster was recreated or restored from a backup while its keys were read: read them again",
                "CLUSTER_MISMATCH",
            )
        return page

    def range_all(
        self,
        key: str | bytes,
        *,
        prefix: bool = False,
        range_end: str | bytes | None = None,
        revision: int = 0,
        keys_only: bool = False,
        local: bool = False,
        page_size: int = 1000,
    ) -> Listing[model.KeyValue]:
        """Iterates over all matching keys as they were at one revision, fetching them in pages.

        All pages are read at one revision. Raises Compacted if that revision is compacted during the iteration, and
        ClusterMismatch if the cluster is recreated or restored from a backup.
        """
        request = kv_pb2.RangeRequest(
            selector=selector(key, prefix=prefix, range_end=range_end),
            revision=validation.whole(revision, "revision"),
            min_revision=revision,
            limit=validation.whole(page_size, "page_size"),
            keys_only=validation.flag(keys_only, "keys_only"),
            local=validation.flag(local, "local"),
            columns=True,
        )

        def items() -> Generator[model.KeyValue]:
            cluster_id = 0
            while True:
                page = self._page(request, cluster_id=cluster_id)
                cluster_id = page.cluster_id
                yield from page.kvs
                if not page.more or not page.kvs:
                    return
                _continue_after(request, page)

        return Listing(items())

    def history(
        self,
        key: str | bytes,
        *,
        prefix: bool = False,
        limit: int = 0,
        before_revision: int = 0,
        local: bool = False,
        timeout_s: float | None = None,
    ) -> tuple[model.KeyVersion, ...]:
        """Returns the versions of a key, the newest first: who changed it, when, and to what.

        The versions reach back to the last compaction. For configuration documents and feature flags they can reach
        back further, because the cluster archives old versions of these keys. With `prefix`, the result has the
        versions of all keys that begin with `key`, which must lie below /config/ or /flags/. If one transaction changed
        several of these keys, all its changes are returned together, even if that exceeds `limit`.

        `limit` is the largest number of versions to return; 0 returns all. `before_revision` limits the result to
        versions before that revision. Use it to continue after the last version that an earlier call returned.
        """
        name, many = selector(key).key, validation.flag(prefix, "prefix")
        request = kv_pb2.HistoryRequest(
            key=b"" if many else name,
            prefix=name if many else b"",
            limit=validation.whole(limit, "limit"),
            before_revision=validation.whole(before_revision, "before_revision"),
            local=validation.flag(local, "local"),
        )
        found: list[model.KeyVersion] = []
        while True:
            reply = self._connection.call(calls.HISTORY, request, safe=True, timeout_s=timeout_s)
            found += map(calls.key_version, reply.versions)
            if not reply.more or not reply.versions or len(found) >= limit > 0:
                return tuple(found)
            request.before_revision = found[-1].kv.mod_revision
            request.limit = limit - len(found) if limit else 0

    def children(
        self, path: str | bytes, *, revision: int = 0, local: bool = False
    ) -> tuple[str, ...]:
        """Returns the names of the children of a path. For keys /a/b, /a/c/d and /a/c/e, /a has the children b and c.

        The names are sorted, and are read at one revision. Names that are not UTF-8 are decoded as by `os.listdir`:
        `name.encode(errors="surrogateescape")` returns their bytes.
        """
        prefix = validation.to_bytes(path, "path").rstrip(b"/") + b"/"
        found = self.range(
            prefix,
            prefix=True,
            delimiter=b"/",
            keys_only=True,
            revision=revision,
            local=local,
            min_revision=revision,
        )
        names = sorted(calls.child_names(prefix, found))
        return tuple(name.decode(errors="surrogateescape") for name in names)

    def put(
        self,
        key: str | bytes,
        value: str | bytes = b"",
        *,
        ttl_s: float | None = None,
        session: Owner | int | None = None,
        sequence: bool = False,
        prev: bool = False,
        timeout_s: float | None = None,
    ) -> model.PutResult:
        """Writes a key.

        With `session`, the key is deleted when that session ends. `sequence` appends a ten-digit number to the key, and
        the result contains the complete key. Keys that are equal up to their last slash, such as `/jobs/a-` and
        `/jobs/b-`, get their numbers from the same counter. With `prev`, the result also has the previous key and
        value. Raises SessionNotFound if `session` is not open, and LimitExceeded if the write would exceed a limit of
        the cluster or a quota.

        `ttl_s` is an alternative to `session`: the key is deleted this many seconds after the call began, whether or
        not this program still runs. A later put replaces the TTL, and a put without `ttl_s` removes the TTL. Each key
        with a TTL uses one session in the cluster, which ends when the key is deleted or overwritten.
        """
        request = kv_pb2.PutRequest(**put_fields(key, value, session, sequence, prev))
        if ttl_s is None:
            reply = self._writes.call(calls.PUT, request, timeout_s)
        elif session is None:
            reply = put_expiring(self._connection, self._writes, request, ttl_s, timeout_s)
        else:
            raise errors.InvalidArgument("give either ttl_s or session, not both")
        return calls.put_result(reply, reply.header.revision)

    def delete(
        self,
        key: str | bytes,
        *,
        prefix: bool = False,
        range_end: str | bytes | None = None,
        prev: bool = False,
        in_parts: bool = False,
        progress: Callable[[int], object] | None = None,
        on_part: Callable[[model.DeleteResult], object] | None = None,
        timeout_s: float | None = None,
    ) -> model.DeleteResult:
        """Deletes one key or many keys, in one revision.

        With `prefix`, the call deletes all keys that start with `key`. With `range_end`, it deletes the keys from `key`
        up to, but not including, `range_end`. An empty `key` is refused. To delete all keys, give one zero byte as both
        `key` and `range_end`.

        The cluster deletes at most 100,000 keys in one revision; for more, the call raises LimitExceeded. With
        `in_parts`, there is no such limit: the keys are deleted in ascending order, a few thousand per request. Other
        programs then see the parts disappear one after the other, and `timeout_s` applies to each part. After each
        part, `on_part` is called with the result of that part, and `progress` with the number of keys deleted so far.
        If a part fails after others have succeeded, the call raises PartlyDeleted.
        """
        request = Delete(key, prefix, range_end, prev).message()
        if validation.flag(in_parts, "in_parts"):
            callbacks.check(progress=progress, on_part=on_part)
            return self._delete_in_parts(request, progress, on_part, timeout_s)
        if progress is not None or on_part is not None:
            raise errors.InvalidArgument("progress and on_part are only called with in_parts=True")
        try:
            return self._delete(request, timeout_s)
        except errors.LimitExceeded as error:
            signals.pass_on()
            if error.reason != TOO_MUCH_WORK:
                raise
            raise errors.LimitExceeded(
                f"more than {DELETED_KEYS_MAX:,} keys can't be deleted at once, and nothing was deleted; "
                "`in_parts=True` deletes them in several parts",
                error.reason,
                error.details,
            ) from None

    def _delete(
        self, request: kv_pb2.DeleteRangeRequest, timeout_s: float | None
    ) -> model.DeleteResult:
        reply = self._writes.call(calls.DELETE_RANGE, request, timeout_s)
        return calls.delete_result(reply, reply.header.revision)

    def _delete_in_parts(
        self,
        whole: kv_pb2.DeleteRangeRequest,
        progress: Callable[[int], object] | None,
        on_part: Callable[[model.DeleteResult], object] | None,
        timeout_s: float | None,
    ) -> model.DeleteResult:
        # Each part reads the current keys. Reading all parts at one fixed revision could fail, because the deletes
        # themselves can cause that revision to be compacted.
        read = kv_pb2.RangeRequest(
            selector=whole.selector,
            limit=PART_KEYS_MAX,
            keys_only=not whole.prev_kv,
            columns=True,
        )
        deleted, revision, prevs = 0, 0, list[model.KeyValue]()
        more = True
        try:
            while more:
                page = self._page(read, timeout_s)
                more, revision = page.more, max(revision, page.revision)
                if not page.kvs:
                    break
                part = kv_pb2.DeleteRangeRequest(prev_kv=whole.prev_kv)
                part.selector.key, part.selector.range_end = page.kvs[0].key, page.last + b"\0"
                done = self._delete(part, timeout_s)
                deleted, revision = deleted + done.deleted, done.revision
                prevs += done.prevs
                read.start_after = page.last
                callbacks.call("on_part", on_part, done)
                callbacks.call("progress", progress, deleted)
        except errors.CoordinatorError as error:
            signals.pass_on()
            if not deleted:
                raise
            raise errors.PartlyDeleted(
                f"{deleted:,} keys were deleted, up to {validation.shown(read.start_after)}; then: {error}",
                deleted,
            ) from error
        return model.DeleteResult(deleted, revision, tuple(prevs))

    def txn(self) -> Txn:
        """Returns an empty transaction: `txn().when(...).then(...).otherwise(...).commit()`."""
        return Txn(self._connection, self._writes)

    def compact(self, revision: int, *, timeout_s: float | None = None) -> None:
        """Deletes the history before `revision`: older revisions can no longer be read or watched."""
        request = kv_pb2.CompactRequest(revision=validation.whole(revision, "revision"))
        self._writes.call(calls.COMPACT, request, timeout_s)

    def watch(
        self,
        key: str | bytes,
        *,
        prefix: bool = False,
        range_end: str | bytes | None = None,
        start_revision: int = 0,
        snapshot: bool = False,
        prev: bool = False,
        puts: bool = True,
        deletes: bool = True,
        progress: bool = False,
        local: bool = False,
        min_revision: int = 0,
        cluster_id: int = 0,
        readable_only: bool = False,
    ) -> Watch:
        """Returns a watch: a context manager and iterator of event batches, one per revision.

        By default, the watch starts after the current revision. It can also start at `start_revision`, or with a
        `snapshot`: all matching keys as of one revision, followed by all later events. When its node fails, the watch
        continues on another node, exactly where it was. If the history that it needs was compacted, iteration raises
        Compacted; a `snapshot` watch returns another snapshot instead. With `prev`, events contain the previous key and
        value. `puts` and `deletes` select which events to report. With `progress`, the watch also returns empty batches
        from time to time, with the revision that the watch has reached.

        If the cluster is recreated or restored from a backup, a `snapshot` watch continues with another snapshot, and
        other watches raise ClusterMismatch. `cluster_id` is the cluster that `start_revision` belongs to, taken from
        `Watch.cluster_id` or from a result; by default the cluster that this client uses. Without it, a
        `start_revision` beyond the next revision raises ClusterMismatch too, as it must come from another cluster.

        `readable_only` applies to a `snapshot` watch: it leaves out the keys that the user may not read, instead of
        raising PermissionDenied. That error is still raised if the user may read none of the keys. When the user's
        rights change, the watch returns another snapshot.
        """
        spec = WatchSpec(
            selector(key, prefix=prefix, range_end=range_end),
            start_revision=start_revision,
            snapshot=snapshot,
            prev=prev,
            puts=puts,
            deletes=deletes,
            progress=progress,
            local=local,
            min_revision=min_revision,
            cluster_id=cluster_id or (self._connection.cluster.id if start_revision else 0),
            cluster_assumed=not cluster_id,
            readable_only=readable_only,
        )
        return Watch(self._connection, spec)
