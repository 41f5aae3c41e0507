"""Random writes of znodes, mixed with all other commands on the same keys."""

from hypothesis import given

from coordinator.state.commands import (
    CheckZnode,
    CreateZnode,
    DeleteRange,
    DeleteZnode,
    DetailedPut,
    MountZnodes,
    Put,
    Range,
    RemoveZnodes,
    RestoreZnode,
    RestoringTxn,
    ResumeZnodes,
    SavedFolder,
    SavedZnode,
    Selector,
    SetZnodeAcl,
    SetZnodeData,
    UseVersion,
    Write,
    WriteZnodes,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Acl, Identity
from coordinator.state.results import ZnodeError, ZnodeResult
from coordinator.state.stamp_time import StampTime
from coordinator.state.view import with_prefix
from coordinator.state.znodes.acls import OPEN
from coordinator.state.znodes.events import EventType
from coordinator.state.znodes.paths import BUILT_IN, is_path
from tests.unit.state.workload import NAMES, PROLOGUE, SESSIONS, Workload, bundle, examples, seeds

PREFIX = b"a"
"""Many of the keys of `Workload` are below this prefix."""
PATHS = [b"/b", b"/b", b"/c", b"/b/c", b"/b/d", b"/b/c/e", b"/b-", b"/zookeeper/x"]
ODD_PATHS = [b"", b"/", b"b", b"//", b"/b/", b"/b\xff", b"/zookeeper", b"/zookeeper/config"]
ACLS = [OPEN] * 6 + [(Acl(13, "world", "anyone"),), (Acl(31, "auth", ""),), ()]
SUPER = (Identity("super", ""),)


class ZnodeWorkload(Workload):
    def __init__(self, seed):
        super().__init__(seed)
        self._next = dict.fromkeys(SESSIONS, 0)

    def command(self, revision):
        dice, session = self.chance(), self.choice(SESSIONS)
        if dice < 0.3:
            return super().command(revision)
        if dice < 0.36:
            return Write(self._restoring())
        if dice < 0.42:
            key = self.choice([PREFIX + self._path(), self.choice(NAMES)])
            return Write(DetailedPut(key, b"v", flags=self.choice([None, 0, 7])))
        if dice < 0.46:
            return RemoveZnodes(tuple(PATHS))
        if dice < 0.465:
            return ResumeZnodes(session)
        ops = tuple(self._znode_op() for _ in range(self.choice([1, 1, 1, 2, 2, 4])))
        identities = self.choice([(), (Identity("digest", "ann:x"),), SUPER])
        if dice < 0.85:
            return WriteZnodes(ops, identities)
        self._next[session] += 1
        return WriteZnodes(ops, identities, session, self._next[session] - 1)

    def _restoring(self):
        key, other = PREFIX + self._path(), PREFIX + self._path()
        acl, number = self.choice([None, (), ACLS[6]]), self.choice([0, 5])
        ops = Put(key, b"r"), self.choice([Put(other, b""), DeleteRange(Selector(other))])
        saved = SavedZnode(key, acl, number, ttl_ms=self.choice([0, -1, 3]), version=number)
        folder = SavedFolder(other + b"/", number, number, acl)
        return RestoringTxn((), ops, znodes=(saved,), folders=(folder,))

    def _path(self):
        return self.choice(ODD_PATHS if self.chance() < 0.1 else PATHS)

    def _znode_op(self):
        dice, path, acl = self.chance(), self._path(), self.choice(ACLS)
        data, version = self.choice([None, b"", b"1"]), self.choice([-1, -1, -1, 0, 1])
        if dice < 0.4:
            mode = self.choice([0, 0, 0, 1, 2, 4, 5, 9])
            return CreateZnode(path, data, acl, mode, 3 if mode == 5 else 0)
        if dice < 0.7:
            return DeleteZnode(path, version)
        if dice < 0.85:
            return SetZnodeData(path, data, version)
        if dice < 0.92:
            return SetZnodeAcl(path, acl, version)
        if dice < 0.96:
            return RestoreZnode(path, data, acl, created=3, ttl_ms=self.choice([0, -1]))
        return CheckZnode(path, version)


def walk(machine):
    """Returns the data, the children and the stat of each znode that can be reached from the root."""
    znodes, found, paths = machine.znodes, {}, [b"/"]
    for path in paths:
        names, stat = znodes.children(path, SUPER)
        assert [*filter(None, znodes.children(path, SUPER, at_once=-1)[0])] == names
        assert len(set(names)) == len(names) == stat.num_children
        found[path] = znodes.data(path, SUPER)[0], set(names), stat
        paths += [path.rstrip(b"/") + b"/" + name for name in names]
    return found


def assert_sane(machine, tree):
    keys = machine.range(Range(with_prefix(PREFIX + b"/"))).kvs
    stored = {kv.key[len(PREFIX) :]: kv.value for kv in keys if is_path(kv.key[len(PREFIX) :])}
    assert stored.keys() <= tree.keys() and machine.znodes.total == len(tree)
    for path, (data, names, stat) in tree.items():
        assert (data or b"") == stored.get(path, b"")
        assert path in stored or names or path in BUILT_IN
        assert stat.czxid <= min(stat.mzxid, stat.pzxid) or path in BUILT_IN or names
        assert max(stat.mzxid, stat.pzxid) <= machine.revision
        below = [other for other in tree if other.startswith(path.rstrip(b"/") + b"/")]
        assert machine.znodes.count(path, SUPER) == len(below) - (path == b"/")


def assert_announced(before, after, events):
    """Asserts that the events turn one tree into the other step by step, and that every change has an event."""
    paths = set(before)
    for path in before.keys() & after.keys():
        # The gateway caches a list of children until `pzxid` changes.
        assert before[path][1] == after[path][1] or before[path][2].pzxid < after[path][2].pzxid
    for type, path, _ in events:
        assert (path in paths) is (type is not EventType.CREATED)
        if type is EventType.CREATED:
            assert (path.rpartition(b"/")[0] or b"/") in paths
            paths.add(path)
        elif type is EventType.DELETED:
            paths.remove(path)
            assert not any(other.startswith(path + b"/") for other in paths)
    assert paths == after.keys()
    told = {(type, path) for type, path, _ in events}
    for path in before.keys() & after.keys():
        if (EventType.CREATED, path) not in told:
            (data, _, old), (new_data, _, new) = before[path], after[path]
            assert old.czxid == new.czxid
            assert (old.mzxid != new.mzxid) is ((EventType.DATA_CHANGED, path) in told)
            assert data == new_data or old.mzxid != new.mzxid
            assert before[path][1] == after[path][1] or (EventType.CHILDREN_CHANGED, path) in told


@examples(30)
@given(seeds)
def test_the_tree_its_events_and_its_snapshots_agree(seed):
    workload, machine = ZnodeWorkload(seed), StateMachine()
    machine.apply(bundle([*PROLOGUE, UseVersion(4)]))
    for _ in range(workload.choice([0, 10])):
        machine.apply(bundle([Workload.command(workload, machine.revision)]))
    machine.apply(bundle([MountZnodes(PREFIX)]))
    restarted, tree = StateMachine(), walk(machine)
    for time_ms in range(60):
        if time_ms % 12 == 0:
            restarted.restore(StateMachine.prepare(machine.capture().encode()))
            assert walk(restarted) == tree
            assert restarted.znodes.expiring(
                b"", 99, StampTime(9).age_ms
            ) == machine.znodes.expiring(b"", 99, StampTime(9).age_ms)
        entry = bundle([workload.command(machine.revision)], time_ms)
        applied = machine.apply(entry)
        assert restarted.apply(entry) == applied
        assert restarted.digest() == machine.digest()
        before, tree = tree, walk(machine)
        assert_sane(machine, tree)
        events = [event for batch in applied.batches for event in machine.znodes.events(batch)]
        assert_announced(before, tree, events)
        result = applied.outcomes[0].result
        if isinstance(result, ZnodeResult) and result.error is not ZnodeError.OK:
            assert tree == before and not applied.batches
    assert machine.scrub().step(10**6).damaged == ()
    assert b"".join(restarted.capture().encode()) == b"".join(machine.capture().encode())
