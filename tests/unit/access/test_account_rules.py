"""Refused changes of accounts, explanations of rights, and tickets."""

import pytest

from coordinator.access import tokens
from coordinator.access.browsers import is_foreign
from coordinator.access.explain import explain
from coordinator.state import accounts as rules
from coordinator.state import commands as c
from coordinator.state.model import Access, ApiToken, Permission
from coordinator.state.results import Code, Done
from tests.unit.access.conftest import ACCOUNTS

TOKEN, OTHER = ApiToken("one", b"1" * 32), ApiToken("two", b"2" * 32)


def reading(key, end=None):
    return Permission(key, end, Access.READ)


@pytest.fixture
def accounts():
    accounts = rules.Accounts()
    for change in (*ACCOUNTS, c.AddToken("ann", TOKEN), c.EnableAuth(b"secret")):
        assert accounts.change(change) == Done()
    return accounts


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (c.SetRoles("root", ("ann",)), Code.ROOT_PROTECTED),
        (c.SetRoles("new", ("ann", "bob"), new=True), Code.ACCOUNTS_FULL),
        (c.SetRoles("new", ("missing",), new=True), Code.ROLE_NOT_FOUND),
        (c.SetRoles("ann", ("root",), new=True), Code.USER_EXISTS),
        (c.SetRoles("new", ("ann",)), Code.USER_NOT_FOUND),
        (c.AddToken("new", OTHER), Code.USER_NOT_FOUND),
        (c.AddToken("ann", OTHER), Code.ACCOUNTS_FULL),
        (c.ReplaceToken("ann", ApiToken(TOKEN.id, OTHER.hash)), Code.TOKEN_NOT_FOUND),
        (c.ReplaceToken("new", TOKEN), Code.USER_NOT_FOUND),
        (c.SetPermissions("new", (reading(b"a"), reading(b"b")), new=True), Code.ACCOUNTS_FULL),
        (c.SetPermissions("ann", (), new=True), Code.ROLE_EXISTS),
        (c.SetPermissions("new", ()), Code.ROLE_NOT_FOUND),
    ],
)
def test_a_refused_change_leaves_nothing_behind(accounts, monkeypatch, change, code):
    def records():
        return [(accounts.user(name), accounts.role(name)) for name in ("root", "ann", "new")]

    for limit in ("ROLES_PER_USER_MAX", "PERMISSIONS_PER_ROLE_MAX", "TOKENS_MAX"):
        monkeypatch.setattr(rules, limit, 1)
    before = records()
    assert accounts.change(change).code is code
    assert records() == before


@pytest.mark.parametrize(
    ("user", "asked", "allowed", "reason"),
    [
        ("nobody", reading(b"/a/x"), False, "there is no user 'nobody'"),
        ("root", reading(b"/a/x"), True, "has the role 'root'"),
        ("ann", reading(b"/a/x"), True, "the role 'ann' allows it"),
        ("ann", reading(b"/a/", b"/b"), True, "the roles 'ann', 'eve' together allow it"),
        ("ann", reading(b"/a/", b"/c"), False, "may not read the keys from '/a/' to before '/c'"),
        ("ann", reading(b"/\xff"), False, r"may not read the key '/\xff'"),
        ("ann", Permission(b"/a1", None, Access.READ_WRITE), False, "may not write the key '/a1'"),
    ],
)
def test_an_explanation_names_what_decides(accounts, user, asked, allowed, reason):
    accounts.change(c.GrantPermission("eve", reading(b"/a0", b"/b")))
    accounts.change(c.GrantRole("ann", "eve"))
    verdict, text = explain(accounts, user, asked)
    assert verdict is allowed and text.endswith(reason)
    accounts.change(c.DisableAuth())
    assert explain(accounts, user, asked)[0]


@pytest.mark.parametrize("change", [c.ChangePassword("ann", "other"), c.DeleteUser("ann")])
def test_a_ticket_ends_with_its_time_and_its_users_credentials(accounts, change):
    ticket = tokens.issue_ticket(accounts, "ann", 10)
    assert tokens.check_ticket(accounts, ticket, 9_999) == ("ann", 10)
    assert tokens.check_ticket(accounts, ticket, 10_000) is None
    accounts.change(change)
    assert tokens.check_ticket(accounts, ticket, 9_999) is None


def test_a_login_token_is_no_ticket(accounts):
    assert tokens.check_ticket(accounts, tokens.issue(accounts, "ann", 60_000), 0) is None


def test_a_write_is_foreign_if_a_browser_sends_it():
    assert is_foreign("PUT", {"Host": "localhost", "Origin": "http://localhost"})
    assert not is_foreign("PUT", {"Host": "localhost"})
