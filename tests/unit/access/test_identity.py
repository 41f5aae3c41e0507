"""Tests how the user of a call is determined, and which calls are served before there are users."""

from types import SimpleNamespace

import pytest

from coordinator.access import identity
from coordinator.access.identity import Identifier, is_local
from coordinator.errors import RequestError
from coordinator.state.commands import ChangeAccounts, DisableAuth, EnableAuth
from tests.unit.access.conftest import Gated


def call_from(host: str) -> SimpleNamespace:
    return SimpleNamespace(metadata={}, peer=f"ipv4:{host}:5", peer_certificate=None)


async def test_only_this_machine_is_served_until_authentication_is_on(
    gated: Gated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(identity, "is_local", lambda host: host == "10.0.0.1")
    identify = Identifier(gated.node, login_required=True)
    here, elsewhere = call_from("10.0.0.1"), call_from("10.0.0.2")
    assert identify(here) == identify(elsewhere) == ""
    await gated.change(DisableAuth())
    assert identify(here) == ""
    with pytest.raises(RequestError, match="until authentication is on"):
        identify(elsewhere)
    assert Identifier(gated.node)(elsewhere) == ""
    await gated.change(EnableAuth(b"secret"))
    assert identify(elsewhere) == ""


async def test_authentication_that_is_required_stays_on(gated: Gated) -> None:
    root = gated.access.node_of("root")
    root._login_required = True
    with pytest.raises(RequestError, match="login_required"):
        await root.propose(ChangeAccounts(DisableAuth()), 0)
    assert gated.node.state.accounts.enabled


def test_addresses_of_this_machine() -> None:
    for host in ("127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"):
        assert is_local(host)
    assert not is_local("unknown") and not is_local("")


async def test_a_certificate_of_root_is_recorded_once_while_it_is_remembered(gated, monkeypatch):
    monkeypatch.setattr(identity, "ROOT_CERTIFICATES_MAX", 2)
    events, call = [], call_from("127.0.0.1")
    identify = Identifier(gated.node, events.append)
    for serial in "ABABCA":
        call.peer_certificate = {"subject": [[("commonName", "root")]], "serialNumber": serial}
        assert identify(call) == "root"
    assert [dict(each.details)["certificate"] for each in events] == list("ABCA")
