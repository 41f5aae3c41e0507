"""Tests how znodes interact with other interfaces, the order of a session's writes, and rights.

`tests/zookeeper/differential/` compares the operations themselves with ZooKeeper's.
"""

import pytest

from coordinator.state.accounts import DENIED
from coordinator.state.commands import (
    AddRole,
    AddUser,
    ChangeAccounts,
    CheckZnode,
    CreateZnode,
    DeleteRange,
    DeleteZnode,
    EnableAuth,
    GrantPermission,
    GrantRole,
    MountZnodes,
    Put,
    RemoveZnodes,
    RequestId,
    RestoreZnode,
    ResumeZnodes,
    Selector,
    SessionClose,
    SessionOpen,
    SetZnodeAcl,
    SetZnodeData,
    UseVersion,
    Write,
    WriteZnodes,
)
from coordinator.state.description import NEEDS_NEWER_VERSION
from coordinator.state.keyspace import Keyspace
from coordinator.state.machine import StateMachine
from coordinator.state.model import Access, Acl, Identity, Permission
from coordinator.state.new_cluster import as_new_cluster
from coordinator.state.results import Code, Stat, ZnodeError
from coordinator.state.stamp_time import StampTime
from coordinator.state.view import with_prefix
from coordinator.state.znodes import acls, order
from coordinator.state.znodes.acls import OPEN
from coordinator.state.znodes.paths import DEPTH_MAX
from tests.unit.state.workload import PROLOGUE, bundle

ANN = Identity("digest", "ann:hash")
ANNS = (Acl(31, ANN.scheme, ANN.id),)


class Tree:
    def __init__(self, *before):
        self.machine, self.time_ms = StateMachine(), 1000
        self.run(*PROLOGUE, UseVersion(3), *before, MountZnodes(b"/zk"))

    @property
    def znodes(self):
        return self.machine.znodes

    def run(self, *commands):
        applied = self.machine.apply(bundle(commands, self.time_ms))
        self.keys = [event.key for batch in applied.batches for event in batch.events]
        self.told = [event for batch in applied.batches for event in self.znodes.events(batch)]
        self.events = [f"{each.type.name} {each.path.decode()}" for each in self.told]
        return applied.outcomes[-1].result

    def multi(self, *ops, **fields):
        return self.run(WriteZnodes(ops, **fields))

    def names(self, path):
        return sorted(self.znodes.children(path, ())[0])


def create(path, mode=0, data=b"", acl=OPEN, ttl_ms=0):
    return CreateZnode(path, data, acl, mode, ttl_ms)


def put(key, value=b"", session=0):
    return Write(Put(key, value, session))


def test_stats_follow_the_changes_of_a_znode_and_its_children():
    tree = Tree()
    tree.multi(create(b"/a", data=None))
    tree.time_ms = 2000
    assert tree.znodes.data(b"/a", ())[0] is None
    tree.multi(SetZnodeData(b"/a", b"abc", 0))
    assert tree.multi(create(b"/a/n", 2), create(b"/a/n", 2)).done[1].path == b"/a/n0000000001"
    assert tree.keys == [b"/zk/a/n0000000000", b"/zk/a/n0000000001"]
    tree.multi(DeleteZnode(b"/a/n0000000001"))
    tree.multi(SetZnodeAcl(b"/a", ANNS, 0))
    assert tree.keys == [b"/zk/a"] and tree.events == []
    assert tree.znodes.data(b"/a", [ANN]) == (b"abc", Stat(2, 3, 1000, 2000, 1, 3, 1, 0, 3, 1, 5))
    assert tree.multi(create(b"/a/n", 2), identities=(ANN,)).done[0].path == b"/a/n0000000002"


@pytest.mark.parametrize(
    ("op", "error"),
    [
        (create(b"/a"), ZnodeError.NODE_EXISTS),
        (create(b"/x/y"), ZnodeError.NO_NODE),
        (create(b"/e/y"), ZnodeError.NO_CHILDREN_FOR_EPHEMERALS),
        (create(b"/anns/y"), ZnodeError.NO_AUTH),
        (create(b"/a/.."), ZnodeError.BAD_ARGUMENTS),
        (create(b"/x", 7), ZnodeError.BAD_ARGUMENTS),
        (create(b"/x", 5), ZnodeError.BAD_ARGUMENTS),
        (create(b"/x", acl=(Acl(31, "auth", ""),)), ZnodeError.INVALID_ACL),
        (create(b"/x", acl=(Acl(1, "sasl", "a" * acls.ACL_SIZE_MAX),)), ZnodeError.INVALID_ACL),
        (DeleteZnode(b"/a"), ZnodeError.NOT_EMPTY),
        (DeleteZnode(b"/e", 1), ZnodeError.BAD_VERSION),
        (DeleteZnode(b"/zookeeper/quota"), ZnodeError.BAD_ARGUMENTS),
        (SetZnodeData(b"/a", b"", 1), ZnodeError.BAD_VERSION),
        (SetZnodeData(b"/anns", b""), ZnodeError.NO_AUTH),
        (SetZnodeData(b"/zookeeper/config", b""), ZnodeError.NO_AUTH),
        (SetZnodeAcl(b"/anns", OPEN), ZnodeError.NO_AUTH),
        (CheckZnode(b"/a", 1), ZnodeError.BAD_VERSION),
    ],
)
def test_an_operation_that_fails_undoes_its_multi(op, error):
    tree = Tree()
    tree.multi(
        create(b"/a"), create(b"/a/b"), create(b"/e", 1), create(b"/anns", acl=ANNS), session=1
    )
    before = tree.machine.digest()
    result = tree.multi(create(b"/a/n", 2), op)
    assert (result.error, len(result.done)) == (error, 1)
    assert tree.machine.digest() == before


def test_a_multi_announces_each_change_of_a_znode():
    tree = Tree()
    done = tree.multi(create(b"/a"), SetZnodeData(b"/a", b"1")).done
    assert [each.stat.version for each in done] == [0, 1] and tree.keys == [b"/zk/a"]
    assert tree.events == ["CREATED /a", "CHILDREN_CHANGED /", "DATA_CHANGED /a"]
    tree.multi(DeleteZnode(b"/a"), create(b"/a"))
    assert tree.znodes.stat(b"/a")[:5] == (3, 3, 1000, 1000, 0)
    tree.multi(create(b"/a/b"), DeleteZnode(b"/a/b"))
    assert tree.events[::2] == ["CREATED /a/b", "DELETED /a/b"]
    assert tree.znodes.stat(b"/a") == Stat(3, 3, 1000, 1000, 0, 2, 0, 0, 0, 0, 4)


def test_events_have_the_acls_of_their_time():
    tree = Tree()
    tree.multi(create(b"/a", acl=ANNS))
    ops = create(b"/a/b"), SetZnodeAcl(b"/a", OPEN)
    tree.run(*(WriteZnodes((op,), (ANN,)) for op in ops))
    assert [event.acl for event in tree.told] == [(), ANNS]


def test_keys_of_other_interfaces_appear_with_their_parents():
    tree = Tree()
    tree.run(put(b"/zk/a/b/c", b"1", session=1))
    assert tree.events[::2] == ["CREATED /a", "CREATED /a/b", "CREATED /a/b/c"]
    assert tree.znodes.data(b"/a/b", ()) == (None, Stat(2, 2, 1000, 1000, 0, 1, 0, 0, 0, 1, 2))
    assert tree.znodes.ephemerals(1, b"/a") == [b"/a/b/c"]
    tree.time_ms = 2000
    tree.run(put(b"/zk/a", b"2"), Write(DeleteRange(Selector(b"/zk/a"))))
    assert tree.events == ["DATA_CHANGED /a"] * 2
    assert tree.znodes.data(b"/a", ()) == (None, Stat(2, 4, 1000, 2000, 2, 1, 0, 0, 0, 1, 2))
    tree.run(SessionClose(1))
    assert tree.events[::2] == ["DELETED /a/b/c", "DELETED /a/b", "DELETED /a"]
    assert tree.names(b"/") == [b"zookeeper"]


def test_other_interfaces_keep_the_acl():
    tree = Tree()
    tree.multi(create(b"/a", acl=ANNS), create(b"/a/b"), identities=(ANN,))
    tree.run(put(b"/zk/a", b"1"), Write(DeleteRange(Selector(b"/zk/a"))))
    assert tree.znodes.acl(b"/a", [ANN])[0] == ANNS


def test_a_client_can_delete_a_subtree_with_implied_parents():
    tree = Tree(put(b"/zk/a/b/c"))
    for path in (b"/a/b/c", b"/a/b", b"/a"):
        assert tree.multi(DeleteZnode(path)).error is ZnodeError.OK
        assert tree.events[0] == f"DELETED {path.decode()}" and len(tree.events) == 2
    assert tree.machine.key_count == 0


def test_keys_that_are_no_paths_are_no_znodes():
    odd = [
        b"/zk/a/",
        b"/zk//b",
        b"/zk/c/\xff",
        b"/zk/..",
        b"/zk" + b"/d" * (DEPTH_MAX + 1),
        b"/zke",
    ]
    for tree in Tree(*map(put, odd)), Tree():
        tree.run(*map(put, odd))
        assert tree.events == [] and tree.names(b"/") == [b"zookeeper"]
        assert all(tree.znodes.stat(key[3:]) is None for key in odd)


def test_the_prefix_changes_only_while_it_has_no_keys():
    tree = Tree(put(b"/zk/a"), put(b"/other/b"))
    tree.run(MountZnodes(b"/other"))
    assert tree.znodes.prefix == b"/zk"
    tree.run(Write(DeleteRange(with_prefix(b"/zk/"))), MountZnodes(b"/config/zk"))
    assert tree.znodes.prefix == b"/zk"
    tree.run(MountZnodes(b"/other"))
    assert tree.names(b"/") == [b"b", b"zookeeper"]


def test_writes_do_not_read_the_siblings(monkeypatch):
    tree = Tree(*(put(b"/zk/a/%d" % number) for number in range(9)))
    monkeypatch.delattr(Keyspace, "scan")
    assert tree.multi(create(b"/a/n", 2), DeleteZnode(b"/a/0")).error is ZnodeError.OK
    assert tree.znodes.stat(b"/a").num_children == 9


def test_containers_and_ttl_nodes_are_removed_only_when_due():
    tree = Tree()
    tree.multi(*(create(path, 4) for path in (b"/new", b"/full", b"/emptied")), create(b"/plain"))
    tree.multi(*(create(path, 5, ttl_ms=50) for path in (b"/old", b"/parent", b"/touched")))
    tree.multi(*(create(path + b"/c") for path in (b"/full", b"/emptied", b"/parent")))
    tree.time_ms += 50
    tree.multi(DeleteZnode(b"/emptied/c"), SetZnodeData(b"/touched", b""))
    tree.time_ms += 1
    due = [
        path
        for path, is_due in tree.znodes.expiring(b"", 9, StampTime(tree.time_ms).age_ms)
        if is_due
    ]
    assert due == [b"/emptied", b"/old"]
    tree.run(RemoveZnodes(tuple(b"/" + name for name in tree.names(b"/"))))
    assert tree.keys == [b"/zk/emptied", b"/zk/old"]


def test_a_restored_znode_keeps_its_numbers():
    tree = Tree()
    parent = RestoreZnode(b"/a", None, ANNS, 7, 2, 11, 12, created=40)
    assert tree.multi(parent).error is ZnodeError.NO_AUTH
    tree.multi(parent, RestoreZnode(b"/a/b", b"", OPEN), identities=(Identity("super", ""),))
    assert tree.znodes.stat(b"/a") == Stat(2, 2, 11, 12, 7, 79, 2, 0, 0, 1, 2)
    assert tree.multi(create(b"/a/", 2), identities=(ANN,)).done[0].path == b"/a/0000000040"


def test_a_new_cluster_from_a_backup_has_the_znodes():
    tree, restored = Tree(put(b"/zk/implied/b")), StateMachine()
    tree.multi(create(b"/implied/c", 4, None, ANNS))
    paths = b"/", b"/implied", b"/implied/c"
    before = [tree.znodes.data(path, [ANN]) for path in paths]
    restored.restore(StateMachine.prepare(as_new_cluster(tree.machine, 1000)))
    assert [restored.znodes.data(path, [ANN]) for path in paths] == before
    assert restored.znodes.expiring(b"", 9, StampTime().age_ms) == [(b"/implied/c", False)]


def test_nothing_changes_before_all_members_know_znodes():
    machine = StateMachine()
    commands = MountZnodes(b"/zk"), WriteZnodes(()), ResumeZnodes(1), RemoveZnodes(())
    outcomes = machine.apply(bundle([*PROLOGUE, UseVersion(2), *commands])).outcomes
    assert all(outcome.result is NEEDS_NEWER_VERSION for outcome in outcomes[-4:])


# --- order --------------------------------------------------------------------------------------


def test_only_the_next_write_of_a_session_is_applied():
    tree = Tree()
    assert tree.multi(create(b"/b"), session=1, sequence=1) is order.OUT_OF_ORDER
    assert tree.multi(DeleteZnode(b"/b"), session=1, sequence=0).error is ZnodeError.NO_NODE
    assert tree.multi(create(b"/b"), session=1, sequence=1).error is ZnodeError.OK
    assert tree.multi(create(b"/c"), session=9).error is ZnodeError.SESSION_EXPIRED


def test_a_new_connection_ends_the_writes_of_the_old_one():
    tree = Tree()
    first = tree.run(ResumeZnodes(1)).sequence
    for sequence in (0, order.OPEN_MAX):
        late = tree.multi(create(b"/a"), session=1, sequence=sequence)
        assert late.error is ZnodeError.SESSION_MOVED
    assert tree.multi(create(b"/a"), session=1, sequence=first).error is ZnodeError.OK


def test_the_numbers_of_a_session_never_exceed_what_a_snapshot_holds():
    tree = Tree(Write(Put(b"a", b""), RequestId(1, 2**64 - 1, 2**64 - 1)))
    assert tree.run(ResumeZnodes(1)).code is Code.SESSION_NOT_FOUND
    assert tree.multi(session=1, sequence=2**64 - 1).error is ZnodeError.SESSION_EXPIRED


# --- rights -------------------------------------------------------------------------------------


def test_users_need_rights_to_the_keys_and_their_own_session():
    changes = [AddUser("root"), AddRole("root"), GrantRole("root", "root")]
    changes += [AddUser("ann"), AddRole("team"), GrantRole("ann", "team")]
    changes += [GrantPermission("team", Permission(b"/zk/team/", b"/zk/team0", Access.READ_WRITE))]
    tree = Tree(put(b"/zk/team/a"), SessionOpen(7, 1000, author="root"))
    tree.run(*map(ChangeAccounts, (*changes, EnableAuth(b"secret"))))
    for op in create(b"/x"), CheckZnode(b"/team"), RestoreZnode(b"/team/b", b"", OPEN):
        assert tree.multi(create(b"/team/c"), op, author="ann") is DENIED
    assert tree.multi(create(b"/team/c"), session=7, author="ann") is DENIED
    assert tree.run(ResumeZnodes(7, "ann")) is DENIED
    assert tree.multi(DeleteZnode(b"/team/a"), session=1, author="ann").error is ZnodeError.OK
    assert tree.keys == [b"/zk/team/a"], "the parent is not hers to write"
