"""Tests changes of policies and tokens that race with other requests.

`tests/unit/access/test_whole_changes.py` tests random changes.
"""

import pytest

from coordinator.access.user_node import UserNode
from coordinator.audit.log import AuditLog
from coordinator.errors import OutcomeUnknown, RequestError
from coordinator.gateways.consul.acl import sealed, tokens
from coordinator.gateways.consul.acl.methods import METHOD
from coordinator.state import commands as c
from coordinator.state.model import REPLACEMENTS_VERSION, SYSTEM, Access, ApiToken, Permission
from coordinator.work.workers import Workers
from tests.support.bus import Bus
from tests.support.waiting import soon
from tests.unit.gateways.consul.policies import READS, WRITES, rule
from tests.unit.gateways.consul.policies import admin as admin

TOKEN = ApiToken("id", b"hash")


def before_next(monkeypatch, kind, name, action):
    """Lets something happen just before the next call of a method."""
    method = getattr(kind, name)

    async def later(*arguments, **options):
        monkeypatch.setattr(kind, name, method)
        assert (await action()).status == 200
        return await method(*arguments, **options)

    monkeypatch.setattr(kind, name, later)


@pytest.mark.ci
async def test_of_two_edits_at_a_time_one_counts(admin, monkeypatch):
    path = "policy/" + (await admin("PUT", "policy", Name="p", Rules=READS)).json["ID"]
    other = rule("key", "other", "write")
    before_next(monkeypatch, UserNode, "propose", lambda: admin("PUT", path, Name="p", Rules=other))
    assert (await admin("PUT", path, Name="p", Rules=WRITES)).status == 200
    before_next(monkeypatch, Workers, "run", lambda: admin("PUT", path, Name="p", Rules=other))
    assert (await admin("GET", path)).json["Rules"] == WRITES


@pytest.mark.ci
@pytest.mark.parametrize("case", ["read", "write", "deleted"])
async def test_a_request_follows_its_token(consul, admin, monkeypatch, case):
    await admin("PUT", "policy", Name="p", Rules=WRITES)
    await admin("PUT", "role", Name="r", Policies=[{"Name": "p"}])
    token = (await admin("PUT", "token", Policies=[{"Name": "p"}])).json
    own, path = {"X_Consul_Token": token["SecretID"]}, f"token/{token['AccessorID']}"
    await consul.put("kv/app/a", b"1", **own)

    def change():
        return (
            admin("DELETE", path)
            if case == "deleted"
            else admin("PUT", path, Roles=[{"Name": "r"}])
        )

    before_next(monkeypatch, UserNode, "offer" if case == "write" else "read", change)
    if case == "write":
        assert (await consul.put("kv/app/a", b"2", **own)).json is True
        assert (await consul.get("kv/app/a?raw", **own)).text == "2"
    else:
        reply = await consul.get("kv/app/?keys", **own)
        assert reply.text == ("ACL not found" if case == "deleted" else '["app/a"]')


@pytest.mark.ci
async def test_the_audit_log_has_each_permission(admin, monkeypatch):
    events = []
    monkeypatch.setattr(AuditLog, "record", lambda self, event: events.append(event))
    await admin("PUT", "policy", Name="p", Rules=WRITES)
    assert [each.action for each in events] == ["set permissions", "add role", "grant permission"]


@pytest.mark.ci
async def test_an_auth_method_outlasts_its_tokens(consul, admin, monkeypatch):
    async def die(*_):
        raise OutcomeUnknown("the node has died")

    system = UserNode(consul.node, SYSTEM)
    await sealed.write(system, METHOD + "ci", b"{}")
    await consul.change(c.AddToken("root", ApiToken("id", b"hash", tokens.FROM_LOGIN.format("ci"))))
    monkeypatch.setattr(tokens, "remove", die)
    assert (await admin("DELETE", "auth-method/ci")).status == 500
    assert sealed.read(system, METHOD + "ci")


async def test_a_refused_replacement_changes_nothing(consul):
    await consul.user("ann")
    await consul.change(c.AddToken("ann", TOKEN))
    state, note = consul.node.state, (b"/note", b"")
    revision = state.accounts.revision
    many = tuple(Permission(b"%d" % number, None, Access.READ) for number in range(10_001))
    for change, code in (
        (c.SetPermissions("ann", (), True, note), "ROLE_EXISTS"),
        (c.SetPermissions("bob", (), False, note), "ROLE_NOT_FOUND"),
        (c.SetPermissions("bob", many, True, note), "ACCOUNTS_FULL"),
        (c.SetRoles("ann", (), True, note), "USER_EXISTS"),
        (c.SetRoles("bob", (), False, note), "USER_NOT_FOUND"),
        (c.SetRoles("bob", ("ann", "bob"), True, note), "ROLE_NOT_FOUND"),
        (c.SetRoles("bob", ("ann",) * 1001, True), "ACCOUNTS_FULL"),
        (c.SetRoles("root", ("ann",)), "ROOT_PROTECTED"),
        (c.ReplaceToken("bob", TOKEN), "USER_NOT_FOUND"),
        (c.ReplaceToken("ann", ApiToken("id", b"other")), "TOKEN_NOT_FOUND"),
    ):
        outcome = await consul.node.propose(c.ChangeAccounts(change, SYSTEM), soon())
        assert outcome.result.code.name == code
        assert state.accounts.revision == revision and state.get(b"/note") is None


async def test_during_an_upgrade_a_replacement_waits_until_it_is_finalized():
    async with Bus("a", version=REPLACEMENTS_VERSION - 1, holding="a") as bus:
        node, adding = UserNode(bus.nodes[0], SYSTEM), c.SetRoles("ann", (), new=True)
        with pytest.raises(RequestError, match="upgrade is finalized") as refusal:
            await node.propose(c.ChangeAccounts(adding), soon())
        assert refusal.value.reason == "OLD_VERSION"
        assert node.state.accounts.user("ann") is None
