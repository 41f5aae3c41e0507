"""The content of snapshots in the format of etcd's database."""

import io
import struct
from typing import Any

import pytest

from coordinator.gateways.etcd.database import write_database
from coordinator.gateways.etcd.pb import auth_pb2, mvcc_pb2
from coordinator.state.commands import (
    AddRole,
    AddUser,
    ChangeAccounts,
    Compact,
    DeleteRange,
    GrantPermission,
    GrantRole,
    Put,
    Selector,
    SessionOpen,
    SetAlarm,
    Txn,
    UseVersion,
    Write,
    encode_bundle,
    encode_proposal,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Access, Permission, RaisedAlarm
from tests.unit.gateways.etcd.bbolt_reader import read


def machine(*commands: Any) -> StateMachine:
    found = StateMachine()
    apply(found, *commands)
    return found


def apply(machine: StateMachine, *commands: Any) -> None:
    for number, command in enumerate(commands):
        machine.apply(encode_bundle([encode_proposal(1, number, command)]))


def database(
    machine: StateMachine, meanwhile: Any = None
) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """Returns the buckets of a database. `meanwhile` is a command that is applied after each step."""
    file, state = io.BytesIO(), machine.freeze()
    for step in write_database(state, file, index=12, term=3):
        if meanwhile is not None:
            apply(machine, meanwhile)
            machine.tidy(10_000)
        step()
    state.release()
    return read(file.getvalue())


def versions(
    buckets: dict[bytes, list[tuple[bytes, bytes]]],
) -> list[tuple[int, int, bytes, bytes]]:
    """Returns revision, position, key and value of each version. A tombstone has the value `t`."""
    found = []
    for name, content in buckets[b"key"]:
        revision, underscore, place = struct.unpack(">QcQ", name[:17])
        kv = mvcc_pb2.KeyValue.FromString(content)
        assert underscore == b"_" and name[17:] in (b"", b"t")
        assert name[17:] or kv.mod_revision == revision
        found.append((revision, place, kv.key, name[17:] or kv.value))
    return found


CHANGES = (
    Write(Put(b"b", b"1")),
    Write(Put(b"a", b"2")),
    Write(Txn((), (Put(b"d", b"3"), Put(b"c", b"3"), DeleteRange(Selector(b"b"))))),
    Write(Put(b"a", b"4")),
)
HISTORY = [
    (2, 0, b"b", b"1"),
    (3, 0, b"a", b"2"),
    (4, 0, b"d", b"3"),
    (4, 1, b"c", b"3"),
    (4, 2, b"b", b"t"),
    (5, 0, b"a", b"4"),
]


def test_history_and_numbers() -> None:
    found = database(machine(*CHANGES))
    assert versions(found) == HISTORY
    assert found[b"meta"] == [
        (b"consistent_index", b"%b\x0c" % bytes(7)),
        (b"term", b"%b\x03" % bytes(7)),
    ]
    names = "alarm auth authRoles authUsers cluster key lease members members_removed meta"
    assert [name.decode() for name in found] == names.split()


@pytest.mark.parametrize(
    ("compacted", "by_etcd", "expected"),
    [
        (2, 3, HISTORY),
        # The deleted key is missing, except for its deletion in the compacted revision itself.
        (3, 4, HISTORY[1:]),
        # The keys that exist at a compaction are sorted by name within a revision.
        (4, 5, [(4, 0, b"c", b"3"), (4, 1, b"d", b"3"), (5, 0, b"a", b"4")]),
        (5, 5, [(4, 0, b"c", b"3"), (4, 1, b"d", b"3"), (5, 0, b"a", b"4")]),
    ],
)
def test_the_content_after_a_compaction(compacted: int, by_etcd: int, expected: list[Any]) -> None:
    found = database(machine(*CHANGES, Compact(compacted)))
    assert versions(found) == expected
    revision = struct.pack(">QcQ", by_etcd, b"_", 0)
    meta = dict(found[b"meta"])
    assert meta[b"finishedCompactRev"] == meta[b"scheduledCompactRev"] == revision


@pytest.mark.ci
def test_changes_during_the_export_are_not_included() -> None:
    puts = [Write(Put(b"%05d" % number, bytes(300))) for number in range(4000)]
    running = machine(*puts, Compact(2000))
    before = database(running)
    during = database(running, Write(DeleteRange(Selector(b"", b""))))
    assert running.key_count == 0 and during == before
    running = machine(*puts)
    assert len(database(running, Write(Put(b"00001", b"new")))[b"key"]) == 4000


def test_leases() -> None:
    found = database(
        machine(
            SessionOpen(7, 60_000), SessionOpen(2**64 - 5, 1500), Write(Put(b"a", b"", session=7))
        )
    )
    assert found[b"lease"] == [
        (bytes(7) + b"\x07", b"\x08\x07\x10\x3c"),
        (b"\xff" * 7 + b"\xfb", b"\x08\xfb" + b"\xff" * 8 + b"\x01\x10\x02"),
    ]
    assert mvcc_pb2.KeyValue.FromString(found[b"key"][0][1]).lease == 7


def test_alarms() -> None:
    alarms = (RaisedAlarm(5, corrupt=False), RaisedAlarm(0, corrupt=True))
    found = database(machine(UseVersion(2), *(SetAlarm(alarm, raised=True) for alarm in alarms)))
    assert found[b"alarm"] == [(b"\x08\x05\x10\x01", b""), (b"\x10\x02", b"")]


def test_users_and_roles() -> None:
    changes = (
        AddUser("ann", "a hash"),
        AddUser("bob"),
        AddRole("reader"),
        GrantRole("ann", "reader"),
        GrantPermission("reader", Permission(b"a", b"", Access.READ)),
        GrantPermission("reader", Permission(b"b", None, Access.READ_WRITE)),
    )
    found = database(machine(UseVersion(2), *map(ChangeAccounts, changes)))
    ann, bob = found[b"authUsers"]
    assert ann == (b"ann", b"\x0a\x03ann\x1a\x06reader\x22\x00")
    assert bob == (b"bob", b"\x0a\x03bob\x22\x02\x08\x01"), "a user without a password"
    ((name, role),) = found[b"authRoles"]
    assert name == b"reader" and role.startswith(b"\x0a\x06reader\x12")
    everything = auth_pb2.Permission(permType=auth_pb2.Permission.READ, key=b"a", range_end=b"\0")
    one = auth_pb2.Permission(permType=auth_pb2.Permission.READWRITE, key=b"b")
    assert role[8:] == b"".join(
        b"\x12" + bytes((len(data),)) + data
        for data in (everything.SerializeToString(), one.SerializeToString())
    )
    assert dict(found[b"auth"]) == {b"authEnabled": b"\0", b"authRevision": bytes(7) + b"\x07"}
