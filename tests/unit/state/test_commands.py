import msgspec
import pytest

from coordinator.state import commands
from coordinator.state.commands import (
    AddRole,
    AddToken,
    AddUser,
    ChangeAccounts,
    ChangePassword,
    Command,
    Compact,
    Compare,
    DeleteRange,
    DeleteRole,
    DeleteToken,
    DeleteUser,
    DigestCheck,
    DisableAuth,
    EnableAuth,
    GrantAccess,
    GrantPermission,
    GrantRole,
    Keep,
    LeaderElected,
    Operator,
    Put,
    Range,
    ReplaceToken,
    RequestId,
    RevokeAccess,
    RevokePermission,
    RevokeRole,
    Selector,
    SessionClose,
    SessionExpire,
    SessionOpen,
    SetAlarm,
    SetPassword,
    SetPermissions,
    SetRoles,
    SetSignOn,
    SignOnUser,
    SuccessorSession,
    Target,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.model import Access, ApiToken, Cause, Permission, RaisedAlarm
from coordinator.state.sign_on.config import Config, People
from coordinator_client.pb import kv_pb2

EVERYTHING: list[Command] = [
    Write(Put(b"a", b"1", 5, True, True), RequestId(5, 2, 1)),
    Write(DeleteRange(Selector(b"a", b""), True, Cause.DEREGISTERED)),
    Write(
        Txn(
            (Compare(Selector(b"a"), Operator.LESS, Target.VALUE, b"x"),),
            (Range(Selector(b"a", b"b"), 1, 2, True, True, b"/", b"a"), Txn(())),
            (Put(b"a", b""),),
        )
    ),
    Compact(9, RequestId(1, 1)),
    SessionOpen(1, 1000, 5, (("a", "b"),)),
    SessionClose(1, RequestId(1, 1)),
    SessionExpire(
        3,
        (1, 2),
        Cause.CONNECTION_LOST,
        (SuccessorSession(5, 1000, (("a", "b"),)),),
        (Keep(1, b"a", 5, b"m", b"v", 7),),
    ),
    LeaderElected(1, 2**64 - 1),
    DigestCheck(1),
    UseVersion(2),
    SetAlarm(RaisedAlarm(2**64 - 1, corrupt=True), raised=True),
    *(
        ChangeAccounts(change, "ann")
        for change in (
            AddUser("ann", "hash"),
            DeleteUser("ann"),
            ChangePassword("ann", "hash"),
            GrantRole("ann", "ops"),
            RevokeRole("ann", "ops"),
            AddToken("ann", ApiToken("id", b"hash")),
            DeleteToken("id"),
            AddRole("ops"),
            DeleteRole("ops"),
            GrantPermission("ops", Permission(b"a", None, Access.READ)),
            RevokePermission("ops", b"a", b"b"),
            GrantAccess("ops", Permission(b"a", None, Access.READ)),
            RevokeAccess("ops", Permission(b"a", b"b", Access.WRITE)),
            EnableAuth(b"secret"),
            DisableAuth(),
            SetPermissions("ops", (Permission(b"a", None, Access.READ),), True, (b"k", b"v")),
            SetPassword("ann", "hash", 3),
            SetRoles("ann", ("ops",)),
            SetSignOn(Config(people=People("issuer", "client")), "secret"),
            SignOnUser("sso~ann~0123456789ab", "digest", ("ops",), 2, "mark"),
            ReplaceToken("ann", ApiToken("id", b"hash")),
        )
    ),
]


@pytest.mark.parametrize("command", EVERYTHING, ids=lambda command: type(command).__name__)
def test_commands_round_trip(command: Command) -> None:
    assert commands.decode_command(commands.encode_command(command)) == command


def test_a_bundle_keeps_order_origins_and_numbers() -> None:
    encoded = [commands.encode_command(command) for command in EVERYTHING]
    entry = commands.encode_bundle(
        commands.encode_proposal(4, number, command) for number, command in enumerate(encoded)
    )
    assert entry[0] == commands.FORMAT_VERSION
    proposals = [commands.decode_proposal(raw) for raw in commands.decode_timed_bundle(entry)[1]]
    assert [(p.origin, p.number) for p in proposals] == [(4, n) for n in range(len(EVERYTHING))]
    assert [commands.decode_command(p.command) for p in proposals] == EVERYTHING


@pytest.mark.parametrize("entry", [b"", b"\x00\x90", b"\x03\x90"])
def test_unknown_format_is_refused(entry: bytes) -> None:
    with pytest.raises(ValueError, match="unknown entry format"):
        commands.decode_timed_bundle(entry)


def test_invalid_bytes_are_refused() -> None:
    with pytest.raises(msgspec.DecodeError):
        commands.decode_timed_bundle(b"\x01\x92\xc0")
    with pytest.raises(msgspec.DecodeError):
        commands.decode_command(commands.encode_command(Compact(9))[:-1])


@pytest.mark.parametrize("time_ms", [None, 7])
def test_a_command_that_can_not_be_decoded_affects_no_other(time_ms: int | None) -> None:
    good = commands.encode_proposal(4, 1, Compact(9))
    unknown = commands.encode_proposal(4, 2, msgspec.msgpack.encode(["??", 1]))
    entry = commands.encode_bundle([good, unknown, b"\xc0", good], time_ms)
    found = commands.DecodedProposal(4, 1, Compact(9))
    none = commands.DecodedProposal(0, 0, None)
    expected = [found, commands.DecodedProposal(4, 2, None), none, found]
    assert commands.decode_commands(entry) == (time_ms or 0, expected)


def test_commands_of_older_versions_can_be_decoded() -> None:
    # A put as encoded before the fields with defaults existed.
    assert commands.decode_command(msgspec.msgpack.encode(["w", ["p", b"a", b"1"]])) == Write(
        Put(b"a", b"1")
    )


def test_the_format_of_a_bundle_is_unchanged() -> None:
    command = commands.encode_command(Write(Put(b"a", b"1")))
    entry = commands.encode_bundle([commands.encode_proposal(1, 2, command)])
    assert entry.hex() == "019193010295a17798a170c40161c4013100c2c2c2c2c0a090"
    timed = commands.encode_bundle([commands.encode_proposal(1, 2, command)], 7)
    assert timed.hex() == "0292079193010295a17798a170c40161c4013100c2c2c2c2c0a090"
    assert commands.decode_timed_bundle(timed) == (7, commands.decode_timed_bundle(entry)[1])


def test_entries_of_older_versions_can_be_decoded() -> None:
    put = Write(Put(b"a", b"1"))
    for written in (
        "019193010293a17796a170c40161c4013100c2c2c0",
        "019193010294a17798a170c40161c4013100c2c2c2c2c0a0",
    ):
        proposal = commands.decode_proposal(
            commands.decode_timed_bundle(bytes.fromhex(written))[1][0]
        )
        assert commands.decode_command(proposal.command) == put
    txn = Txn((), (Range(Selector(b"a"), 3, 1, True),))
    old = msgspec.msgpack.encode(
        ["w", ["t", [], [["r", [b"a", None], 3, 1, True, False, b"", b""]], []], None]
    )
    assert commands.decode_command(old) == Write(txn)


def test_operators_are_numbered_as_on_the_wire() -> None:
    wire = dict(kv_pb2.Compare.Operator.items())
    assert wire == {operator.name: operator.value for operator in Operator}


def test_an_expiry_of_an_older_version_keeps_no_keys() -> None:
    old = msgspec.msgpack.encode(["se", 3, [1], 3])
    assert commands.decode_command(old) == SessionExpire(3, (1,), Cause.SESSION_EXPIRED, (), ())
