"""Answers ZooKeeper's reads from the applied state."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice

from coordinator.state.commands import Range, Selector
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Acl, Identity
from coordinator.state.results import Stat, ZnodeError
from coordinator.state.view import with_prefix
from coordinator.state.znodes import acls
from coordinator.state.znodes.acls import Permit
from coordinator.state.znodes.events import Changes, EventType, ZnodeEvent, usual_steps
from coordinator.state.znodes.past import PastZnodes
from coordinator.state.znodes.paths import is_path
from coordinator.state.znodes.tree import INT_MAX, Age, ZnodeWithData

Identities = Sequence[Identity]


class Znodes:
    """The znodes as they are now. The object must not be kept across an await."""

    def __init__(self, keyspace: Keyspace, require: Callable[[Range], None] | None = None) -> None:
        """`require` is called with each range of keys before it is read, and raises if the caller may not read it."""
        self._keyspace = keyspace
        self._tree = keyspace.tree
        self._require = require

    def limited_by(self, require: Callable[[Range], None]) -> Znodes:
        """Returns a view of the znodes that checks each read with `require`, for a caller with limited rights."""
        return Znodes(self._keyspace, require)

    @property
    def prefix(self) -> bytes:
        """The prefix of the keys of all znodes: a znode's key is this prefix, followed by the znode's path.

        The prefix is empty until `MountZnodes` has set it.
        """
        return self._tree.prefix

    @property
    def total(self) -> int:
        """The number of znodes."""
        return self._tree.child_count + 1 if self._tree.prefix else 0

    @property
    def ephemeral_count(self) -> int:
        """The number of ephemeral znodes, which belong to a session."""
        return self._tree.ephemeral_count

    def entry(self, path: bytes) -> ZnodeWithData | None:
        """Returns a znode as it is stored, whatever its ACL; None if it does not exist."""
        return self._entry(path)

    def next_sequence(self, path: bytes) -> int:
        """Returns the number that the next sequential child of a znode gets."""
        folder = None if self._entry(path) is None else self._tree.folders.get(self.prefix + path)
        return 0 if folder is None else folder.created

    def at(self, revision: int) -> PastZnodes:
        """Returns a reader for the ACLs and sequence counters that parent znodes had at a revision.

        The caller must have the right to read all znodes.
        """
        self._below(b"/")
        return PastZnodes(self._keyspace, revision)

    def stat(self, path: bytes) -> Stat | None:
        """Returns the stat of a znode, whatever its ACL; None if it does not exist."""
        entry = self._entry(path)
        return None if entry is None else self._stat(path, entry)

    def exists(self, path: bytes, identities: Identities) -> Stat | ZnodeError:
        entry = self._permitted(path, Permit.READ, identities)
        return self._stat(path, entry) if isinstance(entry, ZnodeWithData) else entry

    def data(self, path: bytes, identities: Identities) -> tuple[bytes | None, Stat] | ZnodeError:
        entry = self._permitted(path, Permit.READ, identities)
        if not isinstance(entry, ZnodeWithData):
            return entry
        return None if entry.znode.null else entry.value, self._stat(path, entry)

    def acl(self, path: bytes, identities: Identities) -> tuple[tuple[Acl, ...], Stat] | ZnodeError:
        entry = self._permitted(path, Permit.READ | Permit.ADMIN, identities)
        if not isinstance(entry, ZnodeWithData):
            return entry
        return acls.to_show(entry.znode.acl, identities), self._stat(path, entry)

    def listable(self, path: bytes, identities: Identities) -> Stat | ZnodeError:
        """Returns the stat of a znode whose children the caller may list."""
        self._below(path)
        return self.exists(path, identities)

    def children(
        self, path: bytes, identities: Identities, at_once: int = INT_MAX
    ) -> tuple[list[bytes] | Iterator[bytes], Stat] | ZnodeError:
        """Returns the names of the children, in time proportional to their number.

        If there are more than `at_once` children, it returns an iterator instead of a list. The iterator gives the
        names as they were at this call, even if the state changes while it is read. It goes through all keys below the
        znode, and yields an empty name for each key that adds no new child.
        """
        below, stat = self._below(path), self.exists(path, identities)
        if isinstance(stat, ZnodeError):
            return stat
        if stat.num_children > at_once:
            built_in = [key for key in self._tree.built_in[1:] if key.startswith(below.key)]
            keys = self._keyspace.copy_keys(below.key + b"\0", below.end)
            return _names_among(chain(built_in, keys), len(self.prefix), len(below.key)), stat
        return self._names(below, stat.num_children) if stat.num_children else [], stat

    def count(self, path: bytes, identities: Identities) -> int | ZnodeError:
        """Returns the number of all descendants of a znode.

        The time taken is proportional to the number of descendants that have ever had children.
        """
        below = self._below(path)
        entry = self._permitted(path, Permit.READ, identities)
        if not isinstance(entry, ZnodeWithData):
            return entry
        if below.key == self._tree.root:
            return self._tree.child_count
        deeper = self._tree.folders.between(below.key, below.key[:-1] + b"0")
        return self._stat(path, entry).num_children + sum(folder.count for folder in deeper)

    def ephemerals(self, session: int, start: bytes) -> list[bytes]:
        """Returns the paths that begin with `start` and name an ephemeral znode of a session."""
        tree = self._tree
        wanted = tree.prefix + start
        keys = self._keyspace.keys_of(session)
        found = [key for key in keys if key.startswith(wanted) and tree.holds(key)]
        if self._require is not None:
            for key in found:
                self._require(Range(Selector(key)))
        return [key[len(tree.prefix) :] for key in found]

    def events(self, batch: Changes) -> list[ZnodeEvent]:
        """Returns the watch events of a revision, in order."""
        tree, start = self._tree, len(self._tree.prefix)
        steps = batch.znode_steps
        found = []
        for step in (
            usual_steps(event for event in batch.events if tree.holds(event.key))
            if steps is None
            else steps
        ):
            if not step.key.startswith(tree.root):
                continue  # The change was made while the znodes were stored below another prefix.
            found.append(ZnodeEvent(EventType(step.type), step.key[start:], step.acl))
            if step.type != EventType.DATA_CHANGED:
                parent = tree.parent_of(step.key)[start:]
                found.append(ZnodeEvent(EventType.CHILDREN_CHANGED, parent, step.parent_acl))
        return found

    def expiring(self, after: bytes, limit: int, age_ms: Age) -> list[tuple[bytes, bool]]:
        """Returns the next `limit` paths of containers and TTL nodes, each with whether it is due for removal."""
        tree, found = self._tree, []
        for key in islice(tree.expiring.irange(tree.prefix + after, None, (False, False)), limit):
            path = key[len(tree.prefix) :]
            entry = self._entry(path)
            found.append((path, entry is not None and entry.is_due(tree.folders.get(key), age_ms)))
        return found

    def _entry(self, path: bytes) -> ZnodeWithData | None:
        key = self._tree.prefix + path
        if self._require is not None:
            self._require(Range(Selector(key)))
        return self._tree.entry(self._keyspace, key)

    def _permitted(
        self, path: bytes, permit: int, identities: Identities
    ) -> ZnodeWithData | ZnodeError:
        entry = self._entry(path)
        if entry is None:
            return ZnodeError.NO_NODE
        return entry if acls.allows(entry.znode.acl, permit, identities) else ZnodeError.NO_AUTH

    def _stat(self, path: bytes, entry: ZnodeWithData) -> Stat:
        return entry.stat(self._tree.folders.get(self._tree.prefix + path))

    def _below(self, path: bytes) -> Selector:
        below = with_prefix(self._tree.prefix + path.removesuffix(b"/") + b"/")
        if self._require is not None:
            self._require(Range(below))
        return below

    def _names(self, below: Selector, count: int) -> list[bytes]:
        """Returns the names of the `count` children, whose keys are in `below`."""
        tree, start = self._tree, below.key
        built_in = [key[len(start) :] for key in tree.built_in[1:] if key.startswith(start)]
        names = [name for name in built_in if b"/" not in name]
        names += self._keyspace.names(start + b"\0", below.end, len(start), b"/", INT_MAX)
        # A child may be listed for its own key, and with a slash for the keys below it.
        if built_in or b"/" in b"".join(names):
            names = list(dict.fromkeys([name.removesuffix(b"/") for name in names]))
        if len(names) == count:
            return names
        # Other interfaces have written keys whose paths are not valid.
        return [name for name in names if name and tree.entry(self._keyspace, start + name)]


def _names_among(keys: Iterable[bytes], path_at: int, name_at: int) -> Iterator[bytes]:
    """Yields, for each key below a znode, the name of the child that the key belongs to.

    The name is empty if the key is not a valid znode, or if the child was already yielded.
    """
    seen: set[bytes] = set()
    for key in keys:
        name = key[name_at:].partition(b"/")[0]
        if name in seen or not is_path(key[path_at:]):
            yield b""
        else:
            seen.add(name)
            yield name
