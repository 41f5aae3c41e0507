"""Copies keys between two stores that both speak etcd's API."""

import contextlib
import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice

from coordinator.gateways.etcd.pb import kv_pb2, mvcc_pb2
from coordinator.tools.cluster_identity import SAME
from coordinator.tools.migration.etcd_leases import Leases
from coordinator.tools.migration.etcd_store import Store, TooLarge
from coordinator.tools.migration.systems import (
    Action,
    Outcomes,
    Refused,
    Space,
    Step,
    StoreError,
    Survey,
    View,
    action_for,
    groups_of,
    taken,
    write_in_groups,
)
from coordinator_common.prefixes import prefix_end
from coordinator_common.services.service_rules import service_of_foreign_key

OPS_MAX = 100
"""The maximum number of operations in one transaction; etcd's limit is 128."""
SIZE_BYTES_MAX = 1024 * 1024
"""The maximum size of one transaction; etcd's limit for a request is 1.5 MiB."""
IDLE_S = 0.1
REVISIONS_AHEAD_MAX = 1000
OWN_KEYS = b"/system/"
"""The prefix of Coordinator's internal keys. An import deletes them only if --prefix begins with `/system/`."""
FOREIGN_SERVICES_MAX = 10
"""The maximum number of services for which `_collisions` yields a separate note."""
NOT_COMPARED = ("create_revision", "mod_revision", "version")

Key = mvcc_pb2.KeyValue


def bounds(prefix: bytes) -> tuple[bytes, bytes]:
    """Returns `key` and `range_end` for all keys with a prefix."""
    return prefix or b"\0", prefix_end(prefix)


def _label(key: bytes) -> str:
    try:
        return repr(key.decode())
    except UnicodeDecodeError:
        return repr(key)


def _put(kv: Key, old: Key | None) -> Step:
    equal = old is not None and (old.value, old.lease) == (kv.value, kv.lease)
    step = Step("key", _label(kv.key), action_for(exists=old is not None, equal=equal))
    if not kv.lease:
        step.hashes = hash(kv.value), None if old is None else hash(old.value)
    # A key with a lease is written even if the target already has an identical copy. That copy is attached to a lease
    # that an earlier run of this command granted. The lease may expire before this run starts to renew it, and the key
    # would then be deleted.
    if not equal or kv.lease:
        put = kv_pb2.PutRequest(key=kv.key, value=kv.value, lease=kv.lease)
        step.content = kv_pb2.RequestOp(request_put=put)
        step.size_bytes = len(kv.value) + (len(kv.key) if old is None else -len(old.value))
    return step


def _delete(key: bytes, *, expected: bool) -> Step:
    op = kv_pb2.RequestOp(request_delete_range=kv_pb2.DeleteRangeRequest(key=key))
    return Step("key", _label(key), Action.DELETE, op, expected=expected)


def _collisions(foreign: dict[str, list[bytes]]) -> Iterator[str]:
    """Yields warnings about keys under `/services/NAME/` that are not records of Coordinator's service catalog."""
    for name, keys in islice(foreign.items(), FOREIGN_SERVICES_MAX):
        more = f" and {len(keys) - 1} more keys are" if keys[1:] else " is"
        yield (
            f"{_label(keys[0])}{more} below /services/{name}/, which is reserved: once a service of this name "
            "registers, programs that read this prefix also get the catalog's JSON. Give them another prefix"
        )
    if (unnamed := len(foreign) - FOREIGN_SERVICES_MAX) > 0:
        yield f"{unnamed} more prefixes below /services/ have such keys"


def _size(step: Step) -> int:
    size: int = step.content.ByteSize()
    return size + len(step.content.request_put.key) * step.if_absent


def _fields(kv: Key | None) -> dict[str, object] | None:
    if kv is None:
        return None
    return {each.name: value for each, value in kv.ListFields() if each.name not in NOT_COMPARED}


class Stores:
    """The source and target of a migration through etcd's API. Call `close` to release threads and connections."""

    things = "keys"
    blind_spots = "revisions, versions, history, users, roles, leases without keys, and the full TTL of leases"

    def __init__(self, source: Store, target: Store, prefix: bytes, *, importing: bool) -> None:
        """`importing` is True if the target is Coordinator."""
        self._source, self._target, self._importing = source, target, importing
        self.source, self.target = source.name, target.name
        self._prefix, self._bounds = prefix, bounds(prefix)
        self._spares_own = importing and not prefix.startswith(OWN_KEYS)
        self._leases = Leases(source, target)
        self._events: queue.Queue[list[mvcc_pb2.Event] | StoreError] | None = None
        """The event queue of the current watch on the source, or None if no watch runs."""
        self.revision = 0

    def check_clusters(self) -> None:
        """Raises StoreError if one side's endpoints span several clusters, or both sides are the same cluster."""
        cluster_id = self._source.identify(*self._bounds)
        if cluster_id == self._target.identify(*self._bounds) and cluster_id:
            raise StoreError(SAME)

    def close(self) -> None:
        self._events = None
        self._leases.close()
        self._source.close()
        self._target.close()

    def _pairs(self) -> Iterator[tuple[bytes, Key | None, Key | None]]:
        """Yields each key in ascending order, with its entries in the source (at `revision`) and in the target.

        An entry is None if that side lacks the key.
        """
        source = self._source.keys(*self._bounds, self.revision)
        target = self._target.keys(*self._bounds)
        one, other = next(source, None), next(target, None)
        while keys := [kv.key for kv in (one, other) if kv is not None]:
            key = min(keys)
            wanted, found = (
                kv if kv is not None and kv.key == key else None for kv in (one, other)
            )
            if wanted is not None or not (self._spares_own and key.startswith(OWN_KEYS)):
                yield key, wanted, found
            one = one if wanted is None else next(source, None)
            other = other if found is None else next(target, None)

    def survey(self, advance: Callable[[int], None]) -> Survey:
        self._events = None
        self._leases.start_over()
        self._target.revision(*self._bounds)
        self.revision = self._source.revision(*self._bounds)
        survey, leased = Survey(), 0
        foreign: dict[str, list[bytes]] = {}
        for key, wanted, found in self._pairs():
            step = _delete(key, expected=False) if wanted is None else _put(wanted, found)
            survey.steps.append(step)
            survey.occupied += found is not None
            leased += wanted is not None and bool(wanted.lease)
            if self._importing and wanted is not None and (name := service_of_foreign_key(key)):
                foreign.setdefault(name, []).append(key)
            advance(1)
        survey.notes += _collisions(foreign)
        if self._prefix and all(step.action is Action.DELETE for step in survey.steps):
            survey.lacking["key"] = (
                f"{self.source} has no keys that begin with {_label(self._prefix)}"
            )
        if leased:
            survey.notes.append(
                f"{leased} keys have leases, and end unless their owners renew them"
            )
        return survey

    def changes(self) -> Survey:
        self._leases.check()
        if self._events is None:
            self._events, self._leases.following = queue.Queue(REVISIONS_AHEAD_MAX), True
            watch = partial(self._watch, self._events, self.revision + 1)
            threading.Thread(target=watch, daemon=True).start()
        try:
            events = self._events.get(timeout=IDLE_S)
        except queue.Empty:
            return Survey()
        if isinstance(events, StoreError):
            raise events
        self.revision = events[-1].kv.mod_revision
        puts = [event.kv for event in events if event.type == mvcc_pb2.Event.PUT]
        deleted = (event.kv.key for event in events if event.type != mvcc_pb2.Event.PUT)
        # Read each key from the target, because another client may have written it there.
        steps = [_put(kv, self._found(kv.key)) for kv in puts]
        return Survey(steps + [_delete(key, expected=True) for key in deleted])

    def _found(self, key: bytes) -> Key | None:
        try:
            return next(self._target.keys(key, b""), None)
        except Refused:
            # Ignore the error: the write of this key will be refused too, and reported then.
            return None

    def _watch(self, out: queue.Queue[list[mvcc_pb2.Event] | StoreError], revision: int) -> None:
        def passed_on(item: list[mvcc_pb2.Event] | StoreError) -> bool:
            while self._events is out:
                with contextlib.suppress(queue.Full):
                    out.put(item, timeout=IDLE_S)
                    return True
            return False

        try:
            all(map(passed_on, self._source.follow(*self._bounds, revision)))
        except StoreError as error:
            passed_on(error)
        except ValueError as error:
            # grpc raises ValueError if the channel has been closed.
            passed_on(StoreError(f"{self.source} can't be watched: {error}"))

    def space(self) -> Space | None:
        return self._target.space() if self._importing else None

    def write(self, steps: Sequence[Step], *, trial: bool) -> Outcomes:
        groups = groups_of(steps, _size, OPS_MAX, SIZE_BYTES_MAX)
        for step, refusal in write_in_groups(groups, self._try_out if trial else self._write):
            if isinstance(refusal, TooLarge) and self._importing:
                refusal = Refused(str(refusal), self._needs(step.content.request_put))
            yield step, refusal

    def _try_out(self, steps: Sequence[Step]) -> None:
        self._target.try_out([step.content for step in steps])

    def _write(self, steps: Sequence[Step]) -> None:
        leases = {step.content.request_put.lease for step in steps}
        for last in (False, True):
            for lease in leases:
                self._leases.grant(lease)
            try:
                return self._send(steps)
            except Refused as refusal:
                if last or "lease not found" not in str(refusal):
                    raise
                for lease in leases:
                    self._leases.renew(lease)

    def _send(self, steps: Sequence[Step]) -> None:
        ops = [step.content for step in steps]
        new = [step.content.request_put for step in steps if step.if_absent]
        if not new:
            return self._target.write(ops)
        try:
            if self._target.write_unless([put.key for put in new], ops):
                return None
        except TooLarge:
            if len(steps) > 1:
                raise
            if self._found(new[0].key) is None:
                # The transaction was too large. Retry as a plain put, which is smaller because it does not check that
                # the key is absent.
                return self._target.write(ops)
        # The key already exists in the target. This command may have written it itself, in an attempt whose reply was
        # lost. So report a conflict only if the content differs.
        found = self._found(new[0].key) if len(steps) == 1 else None
        if found is None or (found.value, found.lease) != (new[0].value, new[0].lease):
            raise taken(self.target)
        return None

    def _needs(self, put: kv_pb2.PutRequest) -> dict[str, int]:
        """Returns the target's size settings that are too small for a put, each with the value that it needs.

        The limits on key size and on request size give the same error, so a trial request tests each of them.
        """
        needs = {}
        for setting, least, probe in (
            ("key_size_bytes_max", len(put.key), kv_pb2.PutRequest(key=put.key)),
            ("request_size_bytes_max", put.ByteSize(), _padded(put)),
        ):
            try:
                self._target.try_out([kv_pb2.RequestOp(request_put=probe)])
            except TooLarge:
                needs[setting] = least
            except Refused:
                continue
        return needs

    def views(self) -> Iterator[View]:
        self._leases.check()
        for key, wanted, found in self._pairs():
            yield View(f"key {_label(key)}", _fields(wanted), _fields(found))


def _padded(put: kv_pb2.PutRequest) -> kv_pb2.PutRequest:
    """Returns a request of the same size with a short key."""
    return kv_pb2.PutRequest(key=put.key[:1], value=put.key[1:] + put.value, lease=put.lease)
