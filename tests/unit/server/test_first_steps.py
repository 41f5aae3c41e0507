"""With `auth_from_start`, a new node never serves clients without authentication."""

import asyncio
import ssl
from unittest.mock import AsyncMock, Mock

import httpx
import pytest

from coordinator.errors import ConfigError
from coordinator.server import server as server_module
from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.first_steps import turn_authentication_on
from coordinator.server.server import Server
from coordinator.settings.core import Settings
from coordinator.settings.load import load
from coordinator.tools.certs.authority import Use, create_authority
from coordinator.tools.certs.folder import CertificateFolder
from coordinator_client import Tls, aio, errors
from tests.support.ports import find_free_ports
from tests.support.waiting import until


def test_root_needs_a_way_to_prove_itself():
    with pytest.raises(ConfigError, match="auth_from_start needs tls_client_ca_file"):
        load({"auth_from_start": True}, {}, sections=())


async def test_no_refusals_fill_the_audit_log_while_a_founding_member_is_missing():
    node = Mock(read=AsyncMock(), propose=AsyncMock())
    node.state.version, node.state.accounts.enabled = 1, False
    task = asyncio.create_task(turn_authentication_on(node))
    try:
        await until(lambda: node.read.called)
        assert not node.propose.called
        node.state.version = 2
        await until(lambda: node.propose.called)
    finally:
        task.cancel()


@pytest.mark.ci
async def test_nobody_is_served_before_authentication_is_on(tmp_path, monkeypatch):
    folder = CertificateFolder(tmp_path)
    ca = str(folder.store("ca", create_authority(1)).certificate)

    def issue(use, name, *hosts):
        pair = folder.store(name, folder.authority().issue(use, name, hosts, 1))
        return str(pair.certificate), str(pair.key)

    node, root, eve = (
        issue(Use.NODE, "n1", "127.0.0.1"),
        issue(Use.USER, "root"),
        issue(Use.USER, "eve"),
    )
    clients, peers = (f"127.0.0.1:{port}" for port in find_free_ports(2))
    settings = Settings(
        data_dir=str(tmp_path / "data"),
        client_address=clients,
        peer_address=peers,
        tls_cert_file=node[0],
        tls_key_file=node[1],
        tls_client_ca_file=ca,
        auth_from_start=True,
    )
    allowed = asyncio.Event()

    async def held_back(system):
        await allowed.wait()
        await turn_authentication_on(system)

    monkeypatch.setattr(server_module, "turn_authentication_on", held_back)
    monkeypatch.setattr(server_module, "ELECTIONS_AWAITED", 0)
    as_eve = ssl.create_default_context(cafile=ca)
    as_eve.load_cert_chain(*eve)
    server = Server(settings, await find_initial_cluster(settings))
    await server.start()
    try:
        await until(lambda: server.node.consensus_status.leader is not None)
        async with httpx.AsyncClient(
            base_url=f"https://{clients}", verify=as_eve, trust_env=False
        ) as http:
            for path in ("/v3/kv/put", "/v3/auth/user/add"):
                early = await http.post(path, json={"key": "L2E=", "name": "eve"})
                assert early.status_code == 503, early.text
            assert (await http.get("/api/v1/range")).status_code == 503
        async with aio.connect(clients, tls=Tls(ca, *eve), timeout_s=0.5) as client:
            with pytest.raises(errors.Unavailable):
                await client.put("/a", "1")
        assert server.node.state.key_count == 0
        await until(lambda: "until authentication is on" in server._not_ready(), 30)

        allowed.set()
        async with aio.connect(clients, tls=Tls(ca, *root), timeout_s=30) as client:
            assert list(await client.users()) == ["root"]
            with pytest.raises(errors.CoordinatorError, match="can't be turned off"):
                await client.disable_auth()
        async with aio.connect(clients, tls=Tls(ca, *eve), timeout_s=30) as client:
            with pytest.raises((errors.LoginFailed, errors.PermissionDenied)):
                await client.put("/a", "1")
    finally:
        await server.stop()
