"""Users, roles and permissions."""

import sys
import tracemalloc
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.state import accounts as rules
from coordinator.state.accounts import Accounts, Need, Rights, needs_of
from coordinator.state.commands import (
    AccountChange,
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
    DisableAuth,
    EnableAuth,
    GrantPermission,
    GrantRole,
    LeaderElected,
    Operator,
    Put,
    Range,
    RequestId,
    RevokePermission,
    RevokeRole,
    Selector,
    SessionClose,
    SessionExpire,
    SessionOpen,
    Target,
    Txn,
    UseVersion,
    Write,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM, VERSION, Access, ApiToken, Permission, Role, User
from coordinator.state.results import (
    Code,
    DeleteResult,
    Done,
    Failure,
    PutResult,
    Result,
    TxnResult,
)
from tests.unit.state.workload import bundle

READ, WRITE, BOTH = Access.READ, Access.WRITE, Access.READ_WRITE


def code(result: Result) -> Code | None:
    return result.code if isinstance(result, Failure) else None


# --- ranges -----------------------------------------------------------------------------------------

KEYS = st.binary(max_size=2).map(lambda key: bytes(b % 3 for b in key))
ENDS = st.one_of(st.none(), st.just(b""), KEYS)


def covered(low: bytes, high: bytes | None, key: bytes) -> bool:
    return low <= key and (high is None or key < high)


@given(st.lists(st.tuples(KEYS, ENDS), max_size=4), KEYS, ENDS)
def test_a_range_is_allowed_if_every_key_in_it_is(
    granted: list[tuple[bytes, bytes | None]], key: bytes, end: bytes | None
) -> None:
    permissions = [Permission(low, high, READ) for low, high in granted]
    rights = Rights(permissions)
    (need,) = needs_of(Range(Selector(key, end)))
    # Ranges whose bounds have up to two bytes differ in keys of up to three bytes.
    universe = [b""] + [bytes(k) for n in (1, 2, 3) for k in _words(n)]
    needed = [k for k in universe if covered(need.low, need.high, k)]
    allowed = all(
        any(k == low if high is None else covered(low, high or None, k) for low, high in granted)
        for k in needed
    )
    if needed:
        beyond = need.high is None and not any(high == b"" for _, high in granted)
        assert rights.allow(need) == (allowed and not beyond)
    # The same permissions, each in a role of its own.
    apart = Rights.together([Rights([permission]) for permission in permissions])
    assert apart.allow(need) == rights.allow(need)


def _words(length: int) -> Iterator[tuple[int, ...]]:
    if not length:
        yield ()
        return
    for rest in _words(length - 1):
        for letter in (0, 1, 2, 3):
            yield (*rest, letter)


def test_reading_and_writing_need_separate_permissions() -> None:
    rights = Rights([Permission(b"r", None, READ), Permission(b"w", None, WRITE)])
    assert rights.missing(Range(Selector(b"r"))) is None
    assert rights.missing(Range(Selector(b"w"))) == Need(READ, b"w", b"w\0")
    assert rights.missing(Put(b"w", b"")) is None
    assert rights.missing(Put(b"w", b"", prev_kv=True)) == Need(READ, b"w", b"w\0")
    assert rights.missing(DeleteRange(Selector(b"w"), prev_kv=True)) == Need(READ, b"w", b"w\0")
    assert rights.missing(Put(b"w", b"", sequence=True)) == Need(WRITE, b"w", b"x")


HIDDEN = Range(Selector(b"hidden"))


@pytest.mark.parametrize(
    "txn",
    [
        Txn((), (HIDDEN,)),
        Txn((), (), (HIDDEN,)),
        Txn((Compare(Selector(b"hidden"), Operator.EQUAL, Target.EXISTS, 1),)),
        Txn((), (), (Txn((), (Txn((), (), (HIDDEN,)),)),)),
    ],
    ids=["success", "failure", "compare", "nested"],
)
def test_every_part_of_a_transaction_is_checked(txn: Txn) -> None:
    assert Rights([Permission(b"open", None, BOTH)]).missing(txn) == Need(
        READ, b"hidden", b"hidden\0"
    )


# --- changes ----------------------------------------------------------------------------------------


def test_invalid_changes_of_accounts_are_refused() -> None:
    accounts = Accounts()
    hidden = Permission(b"a", None, READ)

    def change(change: AccountChange) -> Code | None:
        before = accounts.revision, accounts.hash
        found = code(accounts.change(change))
        assert found is None or (accounts.revision, accounts.hash) == before
        return found

    assert change(EnableAuth(b"s")) is Code.ROOT_MISSING
    assert change(AddUser("")) is change(AddRole("a\0b")) is Code.INVALID_NAME
    assert change(AddUser("root", "hash")) is None
    assert change(EnableAuth(b"s")) is Code.ROOT_ROLE_MISSING
    assert change(AddUser("root")) is Code.USER_EXISTS
    assert change(GrantRole("ann", "ops")) is change(DeleteUser("ann")) is Code.USER_NOT_FOUND
    assert change(ChangePassword("ann", "")) is change(RevokeRole("ann", "")) is Code.USER_NOT_FOUND
    assert change(GrantRole("root", "ops")) is change(DeleteRole("ops")) is Code.ROLE_NOT_FOUND
    assert change(GrantPermission("ops", hidden)) is Code.ROLE_NOT_FOUND
    assert change(RevokePermission("ops", b"a")) is Code.ROLE_NOT_FOUND
    assert change(RevokeRole("root", "ops")) is Code.ROLE_NOT_GRANTED
    assert change(AddRole("ops")) is None
    assert change(AddRole("ops")) is Code.ROLE_EXISTS
    assert change(RevokePermission("ops", b"a")) is Code.PERMISSION_NOT_GRANTED
    # The role root can be granted without having been created.
    assert change(GrantRole("root", "root")) is None
    assert change(EnableAuth(b"s")) is None and accounts.enabled
    for protected in (DeleteUser("root"), RevokeRole("root", "root"), DeleteRole("root")):
        assert change(protected) is Code.ROOT_PROTECTED


def test_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("USERS_MAX", "ROLES_MAX", "ROLES_PER_USER_MAX", "PERMISSIONS_PER_ROLE_MAX"):
        monkeypatch.setattr(rules, name, 1)
    accounts = Accounts()
    for first, second in (
        (AddUser("ann"), AddUser("bob")),
        (AddRole("ops"), AddRole("dev")),
        (GrantRole("ann", "ops"), GrantRole("ann", "root")),
        (
            GrantPermission("ops", Permission(b"a", None, READ)),
            GrantPermission("ops", Permission(b"b", None, READ)),
        ),
    ):
        assert accounts.change(first) == Done()
        assert code(accounts.change(second)) is Code.ACCOUNTS_FULL
    assert accounts.change(GrantPermission("ops", Permission(b"a", None, BOTH))) == Done()


def test_hash_and_size_depend_only_on_the_accounts() -> None:
    accounts = Accounts()
    for change in (
        AddUser("ann", "hash"),
        AddUser("bob"),
        AddRole("ops"),
        GrantRole("ann", "ops"),
        GrantPermission("ops", Permission(b"a", None, READ)),
        ChangePassword("ann", "other"),
        GrantPermission("ops", Permission(b"a", None, BOTH)),
        RevokePermission("ops", b"a"),
        DeleteUser("bob"),
    ):
        assert accounts.change(change) == Done()
    other = Accounts()
    for record in (*accounts.users(), *accounts.roles()):
        other.load(record)
    assert (other.hash, other.size_bytes) == (accounts.hash, accounts.size_bytes)
    accounts.change(DeleteRole("ops"))
    user = accounts.user("ann")
    assert user is not None and user.roles == () and accounts.role("ops") is None
    accounts.change(DeleteUser("ann"))
    assert (accounts.hash, accounts.size_bytes) == (0, 0)


# --- the check when a command is applied --------------------------------------------------------------


class Cluster:
    """A state machine with authentication enabled. Ann may read and write a…; Bob may read and write b… and c."""

    def __init__(self) -> None:
        self.machine = StateMachine()
        self.run(UseVersion(2))
        changes: tuple[AccountChange, ...] = (
            AddUser("root", "hash"),
            GrantRole("root", "root"),
            *(change for name in ("ann", "bob") for change in (AddUser(name), AddRole(name))),
            GrantRole("ann", "ann"),
            GrantRole("bob", "bob"),
            GrantPermission("ann", Permission(b"a", b"b", BOTH)),
            GrantPermission("bob", Permission(b"b", b"c", BOTH)),
            EnableAuth(b"secret"),
        )
        for change in changes:
            assert self.run(ChangeAccounts(change)) == Done()

    def run(self, command: Command) -> Result:
        (outcome,) = self.machine.apply(bundle([command])).outcomes
        return outcome.result


def test_writes_need_an_author_with_the_right() -> None:
    cluster = Cluster()
    put = Put(b"a", b"1")
    for author in ("", "bob", "nobody"):
        assert code(cluster.run(Write(put, author=author))) is Code.PERMISSION_DENIED
    for author in ("ann", "root", SYSTEM):
        assert isinstance(cluster.run(Write(put, author=author)), PutResult)
    assert code(cluster.run(ChangeAccounts(AddUser("eve"), "ann"))) is Code.PERMISSION_DENIED
    assert cluster.run(ChangeAccounts(RevokeRole("ann", "ann"), "root")) == Done()
    assert code(cluster.run(Write(put, author="ann"))) is Code.PERMISSION_DENIED
    assert cluster.run(ChangeAccounts(DisableAuth(), "root")) == Done()
    assert isinstance(cluster.run(Write(put, author="ann")), PutResult)


def test_a_session_can_be_used_by_those_who_may_write_its_keys() -> None:
    cluster = Cluster()
    for id in (1, 2):
        cluster.run(SessionOpen(id, 1000))
        assert isinstance(cluster.run(Write(Put(b"a%d" % id, b"", id), author="ann")), PutResult)
    hijack = Write(Put(b"b", b"", 1), author="bob")
    assert code(cluster.run(hijack)) is Code.PERMISSION_DENIED
    assert code(cluster.run(Write(Txn((), (hijack.op,)), author="bob"))) is Code.PERMISSION_DENIED
    assert code(cluster.run(SessionClose(1, author="bob"))) is Code.PERMISSION_DENIED
    assert isinstance(cluster.run(Write(Put(b"b", b"", 1), author="root")), PutResult)
    assert code(cluster.run(SessionClose(1, author="ann"))) is Code.PERMISSION_DENIED
    assert code(cluster.run(SessionClose(2, author="ann"))) is None


def test_a_session_without_keys_can_be_used_by_its_author() -> None:
    cluster = Cluster()
    for id, author in ((1, "ann"), (2, "")):
        cluster.run(SessionOpen(id, 1000, author=author))
    hijack = Write(Put(b"b", b"", 1), author="bob")
    assert code(cluster.run(hijack)) is Code.PERMISSION_DENIED
    assert code(cluster.run(SessionClose(1, author="bob"))) is Code.PERMISSION_DENIED
    assert isinstance(cluster.run(Write(Put(b"a", b"", 1), author="ann")), PutResult)
    assert isinstance(cluster.run(Write(DeleteRange(Selector(b"a")), author="ann")), DeleteResult)
    assert code(cluster.run(hijack)) is Code.PERMISSION_DENIED
    assert code(cluster.run(SessionClose(1, author="ann"))) is None
    # This session was opened before authentication was enabled.
    assert code(cluster.run(SessionClose(2, author="bob"))) is None


def test_only_the_author_of_a_session_can_number_writes_in_it() -> None:
    """Otherwise, other users would get stored results, and could use up numbers, so that writes would be lost."""
    cluster = Cluster()
    cluster.run(SessionOpen(1, 1000, author="ann"))
    read = Write(Txn((), (Put(b"a", b""), Range(Selector(b"a")))), RequestId(1, 1), "ann")
    first = cluster.run(read)
    assert isinstance(first, TxnResult)
    for op in (Put(b"b", b""), Txn(())):
        for number in (1, 2):
            stolen = Write(op, RequestId(1, number, number), "bob")
            assert code(cluster.run(stolen)) is Code.PERMISSION_DENIED
    cluster.run(SessionOpen(2, 1000, author="bob"))
    closing = SessionClose(2, RequestId(1, 2), "bob")
    assert code(cluster.run(closing)) is Code.PERMISSION_DENIED
    assert cluster.run(read) == first


def test_a_stored_result_needs_the_permissions_of_its_write() -> None:
    cluster = Cluster()
    cluster.run(SessionOpen(1, 1000))
    write = Write(Put(b"a", b"1", prev_kv=True), RequestId(1, 1), "ann")
    first = cluster.run(write)
    assert isinstance(first, PutResult) and cluster.run(write) == first
    stolen = Write(write.op, write.request, "bob")
    assert code(cluster.run(stolen)) is Code.PERMISSION_DENIED


# --- authors and times ----------------------------------------------------------------------------------


def test_changes_keep_their_author_and_time() -> None:
    machine = StateMachine()

    def run(command: Command, time_ms: int) -> None:
        machine.apply(bundle([command], time_ms))

    run(Write(Put(b"a", b"0"), author="early"), 5)
    run(UseVersion(2), 6)
    run(Write(Put(b"a", b"1"), author="ann"), 7)
    run(SessionOpen(1, 1000), 8)
    run(Write(Put(b"a", b"2", 1), author="bob"), 6)  # from a leader whose clock is behind
    run(Write(DeleteRange(Selector(b"a")), author="ann"), 9)
    run(Write(Put(b"a", b"3", 1)), 10)
    run(LeaderElected(1, 1), 11)
    run(SessionExpire(1, (1,)), 12)
    versions = machine.versions_of(b"a")
    assert [
        (kv.value, kv.version, kv.stamp and (kv.stamp.author, kv.stamp.time_ms))
        for kv, _ in versions
    ] == [
        (b"0", 1, None),
        (b"1", 2, ("ann", 7)),
        (b"2", 3, ("bob", 8)),
        (b"", 0, ("ann", 9)),
        (b"3", 1, ("", 10)),
        (b"", 0, (SYSTEM, 12)),
    ]
    other = StateMachine()
    other.restore(StateMachine.prepare(machine.capture().encode()))
    assert other.versions_of(b"a") == versions and other.digest() == machine.digest()


def test_versions_of_a_key_do_not_depend_on_freed_memory() -> None:
    machine = StateMachine()
    for value in (b"1", b"2", None, b"3"):
        op = DeleteRange(Selector(b"a")) if value is None else Put(b"a", value)
        machine.apply(bundle([Write(op)]))
    assert [kv.mod_revision for kv, _ in machine.versions_of(b"a")] == [2, 3, 4, 5]
    for revision, left in ((2, [2, 3, 4, 5]), (3, [3, 4, 5]), (4, [5]), (5, [5])):
        machine.apply(bundle([Compact(revision)]))
        assert [kv.mod_revision for kv, _ in machine.versions_of(b"a")] == left
        while machine.tidy(1):
            pass
        assert [kv.mod_revision for kv, _ in machine.versions_of(b"a")] == left
    assert machine.versions_of(b"b") == []


def test_new_commands_have_no_effect_before_their_state_version() -> None:
    machine = StateMachine()
    machine.apply(bundle([ChangeAccounts(AddUser("ann"))]))
    assert machine.accounts.user("ann") is None
    machine.apply(bundle([UseVersion(99), UseVersion(1), ChangeAccounts(AddUser("ann"))]))
    assert machine.version == VERSION and machine.accounts.user("ann") is not None


def many_accounts() -> Accounts:
    """Ten thousand users, each with ten of a thousand roles with ten permissions."""
    accounts = Accounts(True, secret=b"secret")
    for role in range(1_000):
        keys = [b"/%04d/%d/" % (role, number) for number in range(10)]
        permissions = tuple(Permission(key, key[:-1] + b"0", BOTH) for key in keys)
        accounts.load(Role(f"r{role}", permissions))
    for user in range(10_000):
        roles = tuple(sorted(f"r{(user + 101 * number) % 1_000}" for number in range(10)))
        accounts.load(User(f"u{user}", "h" * 97, roles, 2))
    return accounts


@pytest.mark.ci
def test_a_check_costs_the_same_among_thousands_of_users() -> None:
    """The cost is counted instead of timed."""
    tracemalloc.start()
    accounts = many_accounts()
    size_bytes = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert size_bytes < 20 << 20
    allowed, denied = Put(b"/0007/3/x", b""), Put(b"/0008/3/x", b"")
    assert accounts.rights("u7").missing(allowed) is None
    calls = 0

    def count(frame: object, event: str, argument: object) -> None:
        nonlocal calls
        calls += event == "call"

    sys.setprofile(count)
    try:
        missing = [accounts.rights("u7").missing(op) for op in (allowed, denied)]
    finally:
        sys.setprofile(None)
    assert missing == [None, Need(Access.WRITE, b"/0008/3/x", b"/0008/3/x\0")]
    assert calls < 20


def test_a_change_leaves_the_rights_of_others() -> None:
    """After each change, all open watches are checked by the rights of their users."""
    accounts = Accounts(True, secret=b"secret")
    for name in ("ann", "bob"):
        accounts.load(Role(name, (Permission(b"/" + name.encode(), None, BOTH),)))
        accounts.load(User(name, roles=(name,)))
    accounts.load(Role("shared"))
    changes: tuple[tuple[AccountChange, set[str]], ...] = (
        (AddUser("zoe"), set()),
        (ChangePassword("ann", "x"), set()),
        (GrantRole("ann", "shared"), {"ann"}),
        (GrantPermission("shared", Permission(b"/s", None, BOTH)), {"ann"}),
        (GrantPermission("bob", Permission(b"/b", None, BOTH)), {"bob"}),
        (RevokePermission("shared", b"/s", None), {"ann"}),
        (DeleteRole("shared"), {"ann"}),
        (DeleteUser("bob"), {"bob"}),
    )
    for change, concerned in changes:
        before = {name: accounts.rights(name) for name in ("ann", "bob")}
        assert accounts.change(change) == Done()
        for name, rights in before.items():
            assert (accounts.rights(name) is not rights) == (name in concerned), change
            fresh = [accounts.role(each) for each in (accounts.user(name) or User("")).roles]
            expected = Rights(p for role in fresh if role is not None for p in role.permissions)
            for key in (b"/ann", b"/bob", b"/s", b"/b"):
                assert accounts.rights(name).missing(Put(key, b"")) == expected.missing(
                    Put(key, b"")
                )


_KEYS = st.text("abc", max_size=2).map(str.encode)
_SELECTORS = st.builds(Selector, _KEYS, st.none() | _KEYS)


@pytest.mark.ci
@given(st.lists(_SELECTORS, max_size=4), _SELECTORS, _KEYS)
def test_the_parts_of_a_selection_are_exactly_what_may_be_read(granted, selector, key) -> None:
    def rights(selectors) -> Rights:
        return Rights(Permission(each.key, each.end, READ) for each in selectors)

    need = Need(READ, key, key + b"\0")
    parts = rights(granted).within(READ, selector)
    assert rights(parts).allow(need) == (
        rights(granted).allow(need) and rights([selector]).allow(need)
    )


def token_of(number: int) -> ApiToken:
    return ApiToken(f"id{number}", b"%d" % number, "x" * number)


@pytest.mark.parametrize("read_every", [1, 7, 100])
def test_hash_and_size_follow_the_tokens_of_a_user(read_every: int) -> None:
    accounts = Accounts()
    added = [AddToken("ann", token_of(number)) for number in range(20)]
    deleted = [DeleteToken(f"id{number * 7 % 20}") for number in range(20)]
    changes = [AddUser("ann", "a"), *added, ChangePassword("ann", "b"), *deleted, *added]
    for count, change in enumerate([*changes, DeleteUser("ann")], 1):
        assert isinstance(accounts.change(change), Done)
        loaded = Accounts()
        for user in accounts.users():
            loaded.load(user)
        assert (accounts.size_bytes, accounts.tokens()) == (loaded.size_bytes, loaded.tokens())
        assert count % read_every or accounts.hash == loaded.hash
    assert accounts.hash == 0


def test_a_change_of_one_token_does_not_encode_the_others(monkeypatch) -> None:
    accounts = Accounts()
    for change in (AddUser("ann", ""), *(AddToken("ann", token_of(n)) for n in range(20))):
        accounts.change(change)
    monkeypatch.delattr(rules, "stored_account")
    accounts.change(AddToken("ann", token_of(20)))
    accounts.change(DeleteToken("id3"))
    assert accounts.token("id20") == ("ann", token_of(20)) and accounts.token("id3") is None


USERS, ROLES = ("root", "ann", "bob"), ("root", "dev", "ops")
CHANGES = st.sampled_from(
    [
        EnableAuth(b"secret"),
        DisableAuth(),
        *(kind(user) for kind in (AddUser, DeleteUser) for user in USERS),
        *(ChangePassword(user, "other") for user in USERS),
        *(kind(role) for kind in (AddRole, DeleteRole) for role in ROLES),
        *(kind(user, role) for kind in (GrantRole, RevokeRole) for user in USERS for role in ROLES),
        *(GrantPermission(r, Permission(b"a", None, a)) for r in ROLES for a in (READ, BOTH)),
        *(RevokePermission(role, b"a") for role in ROLES),
        *(AddToken(user, token_of(number)) for number, user in enumerate(USERS)),
        *(DeleteToken(token_of(number).id) for number in range(len(USERS))),
    ]
)


@pytest.mark.ci
@given(st.lists(st.lists(CHANGES, min_size=1, max_size=3), min_size=10, max_size=30))
def test_changes_name_all_users_whom_they_concern(entries: list[list[AccountChange]]) -> None:
    accounts = Cluster().machine.accounts
    for change in (AddRole("dev"), GrantRole("ann", "dev")):
        accounts.change(change)

    def look(name: str) -> tuple:
        rights, user = accounts.rights(name), accounts.user(name)
        tokens = set(user.tokens if user else ())
        identity = (accounts.enabled, user and user.epoch)
        return (rights.root, rights.ranges(READ), rights.ranges(WRITE)), identity, tokens

    for changes in entries:
        accounts.take_concerned()
        before = {name: look(name) for name in USERS}
        for change in changes:
            accounts.change(change)
        concerned = accounts.take_concerned()
        for name, (rights, identity, tokens) in before.items():
            rights_now, identity_now, tokens_now = look(name)
            if rights != rights_now:
                assert concerned.rights and name in concerned.rights
            if identity != identity_now or tokens - tokens_now:
                assert concerned.credentials and name in concerned.credentials


def test_a_user_who_comes_and_goes_concerns_no_other() -> None:
    accounts = Cluster().machine.accounts
    accounts.take_concerned()
    for change in (
        AddUser("eve"),
        GrantRole("eve", "ann"),
        AddToken("eve", token_of(1)),
        AddToken("ann", token_of(2)),
        DeleteUser("eve"),
    ):
        assert accounts.change(change) == Done()
    concerned = accounts.take_concerned()
    assert "ann" not in concerned.rights and "ann" not in concerned.credentials
