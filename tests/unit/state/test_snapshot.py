from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
import pytest

from coordinator.errors import DamageError
from coordinator.state import snapshot
from coordinator.state.commands import (
    AddRole,
    AddUser,
    ChangeAccounts,
    Command,
    Compact,
    DeleteRange,
    GrantPermission,
    GrantRole,
    LeaderElected,
    MountZnodes,
    Put,
    Range,
    RequestId,
    Selector,
    SessionClose,
    SessionOpen,
    TrimArchive,
    UseVersion,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import VERSION, Access, Permission
from coordinator.state.snapshot import Section
from tests.unit.state.workload import bundle

START = snapshot.MAGIC + b"\2"


@pytest.fixture
def machine() -> StateMachine:
    """A machine with records of every kind."""
    machine = StateMachine()
    machine.apply(
        bundle(
            [
                LeaderElected(3, 77),
                UseVersion(2),
                ChangeAccounts(AddUser("ann", "hash")),
                ChangeAccounts(AddUser("bob")),
                ChangeAccounts(AddRole("ops")),
                ChangeAccounts(GrantRole("ann", "ops")),
                ChangeAccounts(GrantPermission("ops", Permission(b"a", b"b", Access.READ))),
                SessionOpen(1, 1000, None, (("b", "1"), ("a", "2"))),
                SessionOpen(2, 1000, 5),
                SessionOpen(3, 1000),
                Write(Put(b"a", b"1", 2)),
                Write(Put(b"q/", b"", 1, sequence=True), RequestId(1, 4, 3)),
                Write(Put(b"a", b"2", 3), RequestId(1, 5, 3)),
                Compact(3),
                Write(DeleteRange(Selector(b"q/", b"r")), RequestId(2, 1)),
                Write(Put(b"a", b"3", 1)),
                Write(Put(b"b", b"1", 99), RequestId(2, 2)),
                SessionClose(3),
                Write(Put(b"b", b"1")),
            ]
        )
    )
    return machine


def stream(machine: StateMachine) -> bytes:
    return b"".join(machine.capture().encode())


def sections(machine: StateMachine) -> dict[Section, list[Any]]:
    """The records of a snapshot, which tests can change."""
    rest = stream(machine)[len(START) :]
    found: dict[Section, list[Any]] = {section: [] for section in Section}
    del found[Section.DETAILED_KEYS]
    while rest:
        stop = 4 + int.from_bytes(rest[:4], "big")
        section, records = msgspec.msgpack.decode(rest[4:stop])
        found[Section(section)] += records
        rest = rest[stop:]
    return found


def join(found: dict[Section, list[Any]]) -> bytes:
    joined = START
    for section, records in found.items():
        frame = msgspec.msgpack.encode([section, records])
        joined += len(frame).to_bytes(4, "big") + frame
    return joined


def refuses(machine: StateMachine, slices: Iterable[bytes], reason: str = "") -> None:
    before = machine.digest()
    with pytest.raises(DamageError, match=reason or None):
        StateMachine.prepare(slices)
    assert machine.digest() == before


@pytest.mark.parametrize("damage", [{"value": b"?"}, {"session": 2}, {"stamp": None}])
def test_a_version_that_differs_from_the_snapshot_is_not_reused(machine, damage):
    def damaged(key):
        kv = machine.get(key)
        return kv and msgspec.structs.replace(kv, **damage)

    other = StateMachine()
    other.restore(StateMachine.prepare([stream(machine)], damaged))
    assert stream(other) == stream(machine)


def test_a_restored_state_is_complete(machine: StateMachine) -> None:
    other = StateMachine()
    other.restore(StateMachine.prepare(machine.capture().encode()))
    assert other.digest() == machine.digest()
    assert (other.revision, other.compacted_revision) == (7, 3)
    assert (other.cluster_id, other.leader_term) == (77, 3)
    assert list(other.sessions()) == list(machine.sessions())
    assert other.session_keys(1) == (b"a",)
    assert other.sequence_parent_count == 1
    assert list(other.accounts.users()) == list(machine.accounts.users())
    assert list(other.accounts.roles()) == list(machine.accounts.roles())
    assert other.batches(4, 9) == machine.batches(4, 9)
    for revision in range(3, 8):
        query = Range(Selector(b"", b""), revision)
        assert other.range(query) == machine.range(query)
    for command in (
        Write(Put(b"x", b""), RequestId(1, 4, 3)),
        Write(Put(b"x", b""), RequestId(1, 2)),
    ):
        assert other.apply(bundle([command])) == machine.apply(bundle([command]))


def test_slices_may_be_cut_anywhere(machine: StateMachine) -> None:
    whole = stream(machine)
    other = StateMachine()
    for size in (1, 3, 50, len(whole)):
        other.restore(
            StateMachine.prepare(
                whole[start : start + size] for start in range(0, len(whole), size)
            )
        )
        assert other.digest() == machine.digest()


def test_empty_machine(machine: StateMachine) -> None:
    machine.restore(StateMachine.prepare(StateMachine().capture().encode()))
    assert (machine.revision, machine.key_count, machine.cluster_id) == (1, 0, 0)
    assert machine.digest() == StateMachine().digest()


OF_VERSION_1 = bytes.fromhex(
    "435354415445010000000892009194030205010000000b92019192950109c0900101000000199202"
    "919401020393a170c40c712f30303030303030303030c00000000992039192c402712f010000000e"
    "92049196c40161c4013102020101000000169205919193c40c712f30303030303030303030c40000"
    "00000009920691950101010101"
)
"""A snapshot written by the first release."""
OF_VERSION_2 = bytes.fromhex(
    "43535441544502000000209200919a05034d0302cf0000018bcfe56800c307c40673656372657491"
    "9209c300000017920191929601cd03e8059192a161a13201a4726f6f740300000019920291940104"
    "0493a170c40c712f30303030303030303030c00000000992039192c402712f010000003792049297"
    "c40161c401310202010192a4726f6f74cf0000018bcfe5680097c40162c401310303010092a4726f"
    "6f74cf0000018bcfe568000000003b9205929194c40c712f30303030303030303030c4000192a472"
    "6f6f74cf0000018bcfe568009194c40162c00192a4726f6f74cf0000018bcfe56800000000159207"
    "9194a4726f6f74a46861736891a4726f6f74020000001892089292a36f70739193c40161c4016201"
    "92a4726f6f74900000000b9206919701010102020102"
)
"""A snapshot written by the second release, with a time, authentication, an alarm, and records of every kind."""


def small(*first: Command) -> StateMachine:
    machine = StateMachine()
    machine.apply(
        bundle(
            [
                *first,
                LeaderElected(1, 5),
                SessionOpen(1, 9),
                Write(Put(b"a", b"1", 1), author="ann"),
                Compact(2),
                Write(Put(b"q/", b"", sequence=True), RequestId(1, 2, 1), "ann"),
            ]
        )
    )
    return machine


def test_snapshots_of_the_first_release_are_read() -> None:
    machine = StateMachine()
    machine.restore(StateMachine.prepare([OF_VERSION_1]))
    assert machine.version == 1 and machine.digest() == small().digest()


def test_snapshots_of_the_second_release_are_written_again_with_every_field() -> None:
    machine = StateMachine()
    machine.restore(StateMachine.prepare([OF_VERSION_2]))
    assert machine.digest() == "f5e12a478a1743f2d5198490737c02a0"
    assert stream(machine) == OF_VERSION_2


def test_the_format_is_unchanged() -> None:
    """Snapshots of earlier releases can be read, and have the same digest."""
    assert stream(small()).hex() == (
        "435354415445010000000f9200919a030205010100c201c400900000000c92019192960109c09001"
        "a001000000199202919401020393a170c40c712f30303030303030303030c00000000992039192c4"
        "02712f010000000f92049197c40161c4013102020101c0000000179205919194c40c712f30303030"
        "303030303030c40000c00000000b9206919701010101010000"
    )
    assert small().digest() == "485158507260adc01e59fb90f9b4151f"
    machine = small(UseVersion(2), ChangeAccounts(AddUser("ann")), ChangeAccounts(AddRole("ops")))
    assert stream(machine).hex() == (
        "435354415445020000000f9200919a030205010200c203c400900000000c92019192960109c09001"
        "a001000000199202919401020393a170c40c712f30303030303030303030c00000000992039192c4"
        "02712f010000001492049197c40161c401310202010192a3616e6e000000001c9205919194c40c71"
        "2f30303030303030303030c4000092a3616e6e000000000b92079194a3616e6ea090020000000992"
        "089192a36f7073900000000b9206919701010101010101"
    )
    assert machine.digest() == "bbb8cc0820012761e38a3a76d90c71a0"


def test_truncated_snapshots_are_refused(machine: StateMachine) -> None:
    whole = stream(machine)
    for stop in range(len(whole)):
        refuses(machine, [whole[:stop]])
    refuses(machine, [whole, b"\0"])
    refuses(machine, [])


def test_files_that_are_no_snapshots_are_refused(machine: StateMachine) -> None:
    refuses(machine, [b"GIF89a and more"], "does not begin like a snapshot")
    refuses(machine, [snapshot.MAGIC + bytes(1)], "format version")
    refuses(machine, [snapshot.MAGIC + bytes((VERSION + 1,))], "the program that wrote it")
    refuses(machine, [START + b"\0\0\0\x01\x91"])
    refuses(machine, [START + (9000).to_bytes(4, "big") + b"\x91" * 9000])


def falsify(found: dict[Section, list[Any]]) -> Iterator[tuple[str, dict[Section, list[Any]]]]:
    """Yields complete and well-formed snapshots that no sequence of commands can have produced."""

    def changed(section: Section, records: list[Any]) -> dict[Section, list[Any]]:
        return {**found, section: records}

    head, keys, changes = found[Section.HEAD][0], found[Section.KEYS], found[Section.CHANGES]
    sessions, results = found[Section.SESSIONS], found[Section.RESULTS]
    (key, *others) = keys
    yield "gap", changed(Section.HEAD, [[head[0] + 1, *head[1:]]])
    yield "revision", changed(Section.HEAD, [[0, *head[1:]]])
    yield "compacted", changed(Section.HEAD, [[head[0], head[0] + 1, *head[2:]]])
    yield "head", changed(Section.HEAD, [[*head[:2], -4, *head[3:]]])
    yield "one head", changed(Section.HEAD, [head, head])
    yield "sessions are out of order", changed(Section.SESSIONS, sessions[::-1])
    yield "floor", changed(Section.SESSIONS, [[sessions[0][0], -1], *sessions[1:]])
    yield "result's session", changed(Section.SESSIONS, sessions[1:])
    orphaned = {Section.SESSIONS: sessions[1:], Section.RESULTS: results[2:]}
    yield "key's session", found | orphaned | {Section.END: [[1, 2, *found[Section.END][0][2:]]]}
    yield "results are out of order", changed(Section.RESULTS, [results[0], *results])
    yield "acknowledged", changed(Section.RESULTS, [[1, 2, *results[0][2:]], *results])
    yield "counters", changed(Section.COUNTERS, [[b"q/", 1], [b"q/", 2]])
    yield "counter is", changed(Section.COUNTERS, [[b"q/", 0]])
    yield "keys are out of order", changed(Section.KEYS, [key, key, *others])
    yield "key is out of bounds", changed(Section.KEYS, [[*key[:3], 4, *key[4:]], *others])
    yield "key is out of bounds", changed(Section.KEYS, [[*key[:4], 0, *key[5:]], *others])
    yield "no changes", changed(Section.CHANGES, [[], *changes[1:]])
    yield "twice", changed(Section.CHANGES, [changes[0] * 2, *changes[1:]])
    yield "not there", changed(Section.CHANGES, [[[b"z", None, 1]], *changes[1:]])
    yield "", changed(Section.CHANGES, [[[b"a", None, 99]], *changes[1:]])
    users = found[Section.USERS]
    yield "users or roles are out of order", changed(Section.USERS, users[::-1])
    yield "complete", changed(Section.USERS, users[1:])
    archive, gaps = found[Section.ARCHIVE], found[Section.GAPS]
    (kv, end, *rest), *newer = archive
    yield "archive is out of order", changed(Section.ARCHIVE, archive[::-1])
    yield "archive is out of order", changed(Section.ARCHIVE, [archive[0], *archive])
    yield "archived version", changed(Section.ARCHIVE, [[kv, end + 1, *rest], *newer])
    yield "archived version", changed(Section.ARCHIVE, [[[b"a", *kv[1:]], end, *rest]])
    yield "complete", changed(Section.ARCHIVE, newer)
    yield "gaps of its archive are out of order", changed(Section.GAPS, gaps[::-1])
    yield "gap of its archive is out of bounds", changed(Section.GAPS, [[0, b"a", 5, 5]])
    folders = found[Section.FOLDERS]
    yield "folders are out of order", changed(Section.FOLDERS, folders[::-1])
    yield "folders don't fit", changed(Section.FOLDERS, folders[:-1])
    yield "folders don't fit", changed(Section.FOLDERS, [[*folders[0][:2], 5, 0], *folders[1:]])
    yield "folder is out of bounds", changed(Section.FOLDERS, [[b"/zk/", -1, 1, 0]])
    without_folders = {Section.FOLDERS: [], Section.END: [found[Section.END][0][:9]]}
    yield "has no archive", changed(Section.HEAD, [[*head[:4], 2, *head[5:]]]) | without_folders
    yield "complete", changed(Section.END, [[0, 0, 0, 0, 0]])
    yield "complete", changed(Section.END, [])
    yield "complete", changed(Section.END, found[Section.END] * 2)
    backwards = {section: found[section] for section in (Section.HEAD, Section.RESULTS)}
    yield "", backwards | found


def test_impossible_snapshots_are_refused(machine: StateMachine) -> None:
    puts = [Write(Put(key, b"")) for key in (b"/flags/a", b"/flags/b") for _ in range(3)]
    machine.apply(
        bundle([UseVersion(3), MountZnodes(b"/zk"), *puts, TrimArchive(((b"/flags/a", 8),))])
    )
    found = sections(machine)
    StateMachine.prepare([join(found)])
    cases, found = [*falsify(found)], dict(found)
    found[Section.FORMER_RIGHTS] = former = [["ann", []], ["bob", []]]
    found[Section.END] = [[*found[Section.END][0], 2]]
    cases.append(("has no former rights", found))
    cases.append(("out of order", found | {Section.FORMER_RIGHTS: former[::-1]}))
    deleted = [["ann", 2], ["bob", 1]]
    found = found | {Section.DELETED_USERS: deleted, Section.SIGN_ON: [["m", "1"], ["m", "2"]]}
    found |= {Section.END: [[*found[Section.END][0], 2, 2]]}
    head = found[Section.HEAD][0]
    cases.append(("has no deleted users", found | {Section.HEAD: [[*head[:4], 5, *head[5:]]]}))
    cases.append(("out of order", found | {Section.DELETED_USERS: deleted[::-1]}))
    assert all(found.values()), "a section has no case"
    for reason, false in cases:
        refuses(machine, [join(false)], reason)


def test_a_prepared_state_can_be_restored_once(machine: StateMachine) -> None:
    prepared = StateMachine.prepare([stream(machine)])
    one = StateMachine()
    one.restore(prepared)
    assert one.digest() == machine.digest()
    with pytest.raises(AssertionError):
        StateMachine().restore(prepared)
