"""Copies znodes between two systems that both speak ZooKeeper's protocol.

ZooKeeper offers clients no snapshots, and its events only name a path. So each znode is read on both sides, and written
if it differs. Doing this twice for a znode, or in a different order, does no harm. So after a lost connection, all
znodes are simply compared again. A change of an ACL causes no event, so the versions of ACLs are polled.

All paths in this module are the target's paths, except in requests to the source.
"""

import queue
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import batched
from typing import Any, Protocol

from kazoo import exceptions
from kazoo.security import OPEN_ACL_UNSAFE

from coordinator.state.znodes.paths import BUILT_IN as ALWAYS_THERE
from coordinator.tools.migration.ensemble import BUILT_IN, Ensemble, Hidden, Znode, is_within
from coordinator.tools.migration.systems import (
    Action,
    Interrupted,
    Outcomes,
    Refused,
    Space,
    Step,
    StoreError,
    Survey,
    Unseen,
    View,
)

TOGETHER = 200
"""The number of znodes that are read or written in one batch."""
IDLE_S = 0.1
POLL_S = 0.2
"""The time between two polls. Each poll checks the ACL versions of up to `TOGETHER` znodes."""
NOT_COMPARED = ("czxid", "mzxid", "pzxid", "ephemeralOwner")

Found = Znode | Hidden | None


def created_below(stat: Any) -> int:
    """Returns how many children a znode ever had, which is its next sequence number.

    `cversion` is the number of child creations plus deletions, as a signed 32-bit integer. `numChildren` is creations
    minus deletions. So half their sum is the number of creations.
    """
    count: int = (stat.cversion + stat.numChildren) % (1 << 32) // 2
    return count


def _hash(znode: Znode) -> int:
    acl = frozenset((each.perms, each.id.scheme, each.id.id or "") for each in znode.acl)
    return hash((znode.data or b"", acl))


def _counting_on(wanted: Znode, found: Znode) -> Znode:
    """Returns `wanted` with the higher of the two znodes' sequence numbers, so that no number is assigned twice."""
    stat = max(wanted.stat, found.stat, key=created_below)
    counts = {"cversion": stat.cversion, "numChildren": stat.numChildren}
    return wanted._replace(stat=wanted.stat._replace(**counts))


def parent_of(path: str) -> str:
    return path.rpartition("/")[0] or "/"


def _moved(path: str, old_top: str, new_top: str) -> str:
    return (new_top.rstrip("/") + path[len(old_top.rstrip("/")) :]).rstrip("/") or "/"


class Writer(Protocol):
    """Writes znodes into one kind of target."""

    lost: tuple[str, ...]
    """The stat fields that this writer can't set, in addition to `NOT_COMPARED`."""
    blind_spots: str

    def plan(self, step: Step, path: str, wanted: Znode, found: Znode | None) -> bool:
        """Returns whether the target's znode is already up to date.

        Sets `step.loss` if the copy will be incomplete. Raises Refused if the znode can't be copied.
        """
        ...

    def write(self, znodes: Sequence[tuple[str, Znode]]) -> Iterator[Refused | None]:
        """Writes znodes, and yields a refusal or None for each. Raises StoreError.

        In `znodes`, parents must come before their children.
        """
        ...

    def space(self) -> Space | None: ...


class Trees:
    """The znode trees of a migration's source and target. Implements `Systems`."""

    things = "znodes"
    revision = 0

    def __init__(
        self,
        source: Ensemble,
        target: Ensemble,
        writer: Writer,
        roots: tuple[str, str],
        *,
        follows: bool,
        overwrites: bool,
    ) -> None:
        """`roots` holds the paths of the copied subtree in the source and in the target."""
        self._source, self._target, self._writer = source, target, writer
        self._source_root, self._root = roots
        self._overwrites = overwrites
        self.source, self.target, self.blind_spots = source.name, target.name, writer.blind_spots
        self._changed: queue.Queue[str | Ensemble] = queue.Queue()
        """The paths that have changed in the source.

        If a side loses its connection, its `Ensemble` is put into the queue, because that side may also have lost its
        watches or ephemeral znodes.
        """
        self._watch = self._notice if follows else None
        self._known: set[str] = set()
        """The znodes that were seen in the source."""
        self._acl_versions: dict[str, int | None] = {}
        """The last known ACL version of each znode in `_known` and of each unreadable znode."""
        self._unpolled: list[str] = []
        self._poll_at = 0.0
        for side in (source, target):
            side.client.add_listener(lambda state, side=side: self._changed.put(side))

    def _notice(self, event: Any) -> None:
        if event.path:
            self._changed.put(_moved(event.path, self._source_root, self._root))

    def _kind(self, path: str) -> str:
        # Count the root separately from other znodes. It exists even in an empty source, so `mass_deletion` could
        # otherwise never detect that the source has no znodes.
        return "root" if path == self._root and "/" in (path, self._source_root) else "znode"

    def _in_source(self, paths: Iterable[str]) -> list[str]:
        return [_moved(path, self._root, self._source_root) for path in paths]

    def _originals(self, paths: Sequence[str], watch: Any) -> Iterator[Found]:
        theirs = self._in_source(paths)
        for path, each in zip(theirs, self._source.read(theirs, watch), strict=True):
            if is_within(path, BUILT_IN):
                yield None
            elif isinstance(each, Znode):
                children = [_moved(child, self._source_root, self._root) for child in each.children]
                yield each._replace(children=children)
            else:
                yield each

    def _walk(
        self, paths: Iterable[str], watch: Any, enters: Callable[[str, bool, bool], bool]
    ) -> Iterator[tuple[str, Found, Found]]:
        """Yields each path with its znode on both sides. Visits a child if `enters(child, in_source, in_target)`."""
        waiting = list(paths)
        seen = set(waiting)
        while waiting:
            batch = waiting[-TOGETHER:]
            del waiting[-TOGETHER:]
            both = list(self._originals(batch, watch)), self._target.read(batch)
            for path, wanted, found in zip(batch, *both, strict=True):
                if path == BUILT_IN:
                    yield path, wanted, Hidden(f"{self.target} uses this path itself")
                    continue
                if not isinstance(wanted, Hidden):
                    one, other = (
                        set(z.children if isinstance(z, Znode) else ()) for z in (wanted, found)
                    )
                    more = [c for c in (one | other) - seen if enters(c, c in one, c in other)]
                    waiting += more
                    seen.update(more)
                yield path, wanted, found

    def _everything(self, watch: Any) -> Iterator[tuple[str, Found, Found]]:
        self._source.sync()
        self._target.sync()
        return self._walk([self._root], watch, lambda *_: True)

    def survey(self, advance: Callable[[int], None]) -> Survey:
        while not self._changed.empty():
            self._changed.get()
        self._known.clear()
        self._acl_versions.clear()
        pairs = []
        for pair in self._everything(self._watch):
            pairs.append(pair)
            advance(1)
        _, wanted, found = pairs[0]
        if wanted is None:
            raise StoreError(f"{self.source} has no znode {self._source_root}")
        survey = self._plan(pairs)
        survey.occupied = sum(each is not None for _, _, each in pairs)
        if isinstance(found, Znode) and not found.data:
            # If the subtree's root exists in the target without data, it may be replaced without --overwrite, unless
            # the copy would replace a restrictive ACL.
            survey.occupied -= found.acl in (OPEN_ACL_UNSAFE, getattr(wanted, "acl", None))
        survey.notes = list(self._notes([each for _, each, _ in pairs if isinstance(each, Znode)]))
        return survey

    def _notes(self, znodes: Sequence[Znode]) -> Iterator[str]:
        if count := sum(bool(each.stat.ephemeralOwner) for each in znodes):
            yield f"{count} znodes are ephemeral, and their copies end with this command"
        if (parent := parent_of(self._root)) != "/" and self._target.read([parent]) == [None]:
            yield f"{parent} is above what is copied, and is created without its data and its ACL"
        if self._source_root != self._root:
            yield f"{self._source_root} of {self.source} is {self._root} in {self.target}"
        for each in self._source.read([BUILT_IN, f"{BUILT_IN}/quota"]):
            for path in each.children if isinstance(each, Znode) else ():
                if path.encode() not in ALWAYS_THERE:
                    yield f"{path} is not copied, like all below {BUILT_IN}"

    def _poll_acls(self) -> None:
        self._unpolled = self._unpolled or list(self._acl_versions)
        batch = [path for path in self._unpolled[-TOGETHER:] if path in self._acl_versions]
        del self._unpolled[-TOGETHER:]
        versions = self._source.acl_versions(self._in_source(batch))
        for path, version in zip(batch, versions, strict=True):
            if version != self._acl_versions[path]:
                self._acl_versions[path] = version
                self._changed.put(path)
        self._poll_at = time.monotonic() + POLL_S

    def changes(self) -> Survey:
        if self._poll_at <= time.monotonic():
            self._poll_acls()
        try:
            changed = {self._changed.get(timeout=IDLE_S)}
        except queue.Empty:
            return Survey()
        while not self._changed.empty():
            changed.add(self._changed.get())
        for side in (self._source, self._target):
            if side in changed:
                raise Interrupted(f"the connection to {side.name} was lost")

        def enters(path: str, in_source: bool, in_target: bool) -> bool:
            return not (in_target and path in self._known) if in_source else path in self._known

        paths = (each for each in changed if isinstance(each, str))
        return self._plan(list(self._walk(paths, self._watch, enters)))

    def _plan(self, pairs: list[tuple[str, Found, Found]]) -> Survey:
        survey, absent, unread = Survey(), set(), 0
        for path, wanted, found in sorted(pairs, key=lambda pair: pair[0]):
            action = Action.COPY if found is None else Action.CHANGE
            step = Step(self._kind(path), repr(path), action)
            if hidden := next((each for each in (wanted, found) if isinstance(each, Hidden)), None):
                unread += path != BUILT_IN
                self._acl_versions.setdefault(path, None)
                step.refusal = Refused(f"{hidden.why}, so all below it is left out, too")
            elif isinstance(wanted, Znode) and not isinstance(found, Hidden):
                self._known.add(path)
                self._acl_versions[path] = wanted.stat.aversion
                if not wanted.stat.ephemeralOwner:
                    step.hashes = _hash(wanted), None if found is None else _hash(found)
                if found is not None and self._is_shared(wanted, found):
                    wanted = _counting_on(wanted, found)
                try:
                    if parent_of(path) in absent:
                        raise Refused("its parent is left out")
                    if self._writer.plan(step, path, wanted, found):
                        step.action = Action.KEEP
                    else:
                        step.content = path, wanted
                        old = -len(path) if found is None else len(found.data or b"")
                        step.size_bytes = len(wanted.data or b"") - old
                except Refused as refusal:
                    step.refusal = refusal
            else:
                step.action, step.content, step.expected = Action.DELETE, path, path in self._known
                self._known.discard(path)
                self._acl_versions.pop(path, None)
                if not isinstance(found, Znode):
                    continue
                # An ephemeral copy that this run created may always be deleted without confirmation. Its original may
                # have expired while the connection was lost, so that no deletion was observed.
                step.expected |= found.stat.ephemeralOwner == self._target.session
            if step.refusal is not None and found is None:
                absent.add(path)
            elif step.refusal is not None and isinstance(found, Znode):
                kept = f"{step.refusal}; {self.target} keeps its earlier data and ACL"
                step.refusal = Refused(kept, step.refusal.needs)
            survey.steps.append(step)
        if unread:
            hint = "give their owners or the super user with --zookeeper-digest"
            survey.omissions.append(f"{unread} znodes can't be read: {hint}")
        return survey

    def _is_shared(self, wanted: Znode, found: Znode) -> bool:
        """Returns whether the target's znode may have children from other clients, which this run must keep."""
        return not (self._overwrites or set(found.children) <= set(wanted.children))

    def space(self) -> Space | None:
        return self._writer.space()

    def write(self, steps: Sequence[Step], *, trial: bool) -> Outcomes:
        if trial:
            yield from ((step, None) for step in steps)
            return
        writes = [step for step in steps if step.action is not Action.DELETE]
        if writes and writes[0].content[0] == self._root:
            self._target.result(self._target.client.ensure_path_async(parent_of(self._root)))
        yield from zip(writes, self._writer.write([step.content for step in writes]), strict=True)
        # Delete in reverse order, so that children are deleted before their parents.
        deletions = [step for step in reversed(steps) if step.action is Action.DELETE]
        for batch in batched(deletions, TOGETHER, strict=False):
            answers = [self._target.client.delete_async(step.content) for step in batch]
            for step, answer in zip(batch, answers, strict=True):
                try:
                    self._target.result(answer)
                except Refused as refusal:
                    gone = isinstance(refusal.__cause__, exceptions.NoNodeError)
                    yield step, None if gone else Refused(f"it can't be deleted: {refusal}")
                else:
                    yield step, None

    def views(self) -> Iterator[View | Unseen]:
        for path, wanted, found in self._everything(None):
            name = f"{self._kind(path)} {path!r}"
            if isinstance(wanted, Hidden) or isinstance(found, Hidden):
                why = next(each.why for each in (wanted, found) if isinstance(each, Hidden))
                yield Unseen(f"can't be compared: {why}", name)
                continue
            one, other = self._fields(path, wanted), self._fields(path, found)
            if wanted and found and one and other:
                # Don't compare child counts if the subtree's root is `/` on only one side, because only `/` has the
                # extra child `BUILT_IN`.
                uneven = self._kind(path) == "root" and self._source_root != self._root
                if uneven or self._is_shared(wanted, found):
                    for fields in (one, other):
                        fields["cversion"] = fields["numChildren"] = None
                if one.get("cversion") is None:
                    # A higher sequence number in the target is harmless, so it is not reported as a difference.
                    one["sequence"] = least = created_below(wanted.stat)
                    other["sequence"] = min(least, created_below(found.stat))
            yield View(name, one, other)

    def _fields(self, path: str, znode: Znode | None) -> dict[str, object] | None:
        if znode is None:
            return None
        skipped = (*NOT_COMPARED, *self._writer.lost)
        return {
            **{name: value for name, value in znode.stat._asdict().items() if name not in skipped},
            "data": (znode.data or None) if self._kind(path) == "root" else znode.data,
            "acl": [(each.perms, each.id.scheme, each.id.id) for each in znode.acl],
            "ephemeral": bool(znode.stat.ephemeralOwner),
        }
