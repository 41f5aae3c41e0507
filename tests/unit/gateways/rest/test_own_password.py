"""Users change their own password, and root gives first ones."""

import pytest

from coordinator.access import logins, passwords, tokens
from coordinator.errors import RequestError
from coordinator.state.commands import ChangePassword, SetPassword
from tests.unit.gateways.rest.conftest import change
from tests.unit.gateways.rest.users import Users, team

__all__ = ["team"]


@pytest.fixture(autouse=True)
async def quick_passwords(team: Users, monkeypatch):
    """Gives ann the password `old`. Hashing would take most of these tests' time."""
    monkeypatch.setattr(logins, "hash_password", lambda password: f"#{password}")
    monkeypatch.setattr(logins, "_matches", lambda hash, password: hash == f"#{password}")
    await change(team.rest, SetPassword("ann", "#old"))


def hash_of(team: Users, user: str = "ann") -> str:
    return team.rest.node.state.accounts.user(user).password_hash


def ask(team: Users, old: str, new: str = "new", user: str = "ann"):
    return team.ask(user, "/me/password", "POST", {"old_password": old, "password": new})


async def test_the_new_token_works_and_other_logins_end(team: Users):
    other = tokens.issue(team.rest.node.state.accounts, "ann", 60_000)
    token = (await ask(team, "old")).json["token"]
    assert hash_of(team) == "#new"
    assert (await team.rest.get("/me", Authorization=f"Bearer {token}")).json["user"] == "ann"
    assert (await team.rest.get("/me", Authorization=f"Bearer {other}")).status == 401


async def test_a_token_alone_changes_nothing(team: Users):
    assert (await ask(team, "guess")).reason == "WRONG_PASSWORD"
    assert (await ask(team, "")).status == (await ask(team, "old", "")).status == 400
    assert (await ask(team, "old", user="bob")).reason == "NO_PASSWORD"
    assert (await team.rest.ask("POST", "/me/password", b"{")).status == 401
    access, deadline = team.rest.access, team.rest.node.timing.deadline()
    for caller, old, reason in (
        ("ann", "", "OLD_PASSWORD_REQUIRED"),
        ("bob", "old", "PERMISSION_DENIED"),
        ("", "old", "LOGIN_REQUIRED"),
    ):
        with pytest.raises(RequestError) as refused:
            await passwords.change_password(
                access.node_of(caller), access.logins, "ann", "new", old, deadline
            )
        assert refused.value.reason == reason
    assert (hash_of(team), hash_of(team, "bob")) == ("#old", "")


async def test_a_reset_by_root_wins(team: Users, monkeypatch):
    async def reset_meanwhile(password):
        await change(team.rest, ChangePassword("ann", "#reset"))
        return f"#{password}"

    monkeypatch.setattr(team.rest.access.logins, "hash", reset_meanwhile)
    assert (await ask(team, "old")).reason == "PASSWORD_CHANGED"
    assert hash_of(team) == "#reset"


async def test_before_format_6_only_root_replaces_passwords(team: Users, monkeypatch):
    node = team.rest.node
    monkeypatch.setattr(node.state, "_version", 5)
    assert (await ask(team, "old")).reason == "OLD_VERSION"
    first = await team.ask("root", "/users?name=bob", "PATCH", {"password": "new"})
    assert first.reason == "OLD_VERSION"
    assert (await team.ask("root", "/users?name=ann", "PATCH", {"password": "new"})).status == 200
    assert (hash_of(team), hash_of(team, "bob")) == ("#new", "")
    with pytest.raises(RequestError, match="release that knows it"):
        await change(team.rest, SetPassword("bob", "#new"))
