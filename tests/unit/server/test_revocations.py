"""Tests certificate revocations that are stored as keys, on a single node.

tests/cluster/test_trust.py tests them on several nodes, and tests the command that revokes certificates.
"""

import asyncio
import contextlib
import ssl
from pathlib import Path

import pytest
from cryptography import x509

from coordinator.certificates.revoked_by_cluster import (
    FILE,
    RevokedByCluster,
    read_remembered,
    remember,
)
from coordinator.errors import ConfigError, RequestError
from coordinator.server import revocations
from coordinator.server.agreed_settings import AGREED
from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.gateways import SECTIONS
from coordinator.server.server import Server
from coordinator.settings.load import all_settings
from coordinator.state.commands import DeleteRange, GrantPermission, Put, Selector, Txn, Write
from coordinator.state.model import SYSTEM, Access, Permission
from coordinator_common.certificates.revoked import ROOT, identify, identify_pem
from coordinator_common.certificates.x509 import parse
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import soon, until
from tests.unit.server.hosting import Toy, running, tls_flags

pytestmark = needs_openssl

PATIENT = {
    "COORDINATOR_TIMING_HTTP_REQUEST_MS": "100000",
    "COORDINATOR_TIMING_CLIENT_GREETING_MS": "100000",
}


def id_of(certificate: Path) -> str:
    return identify_pem(certificate.read_bytes()).id


def der(certificate: Path) -> bytes:
    return ssl.PEM_cert_to_DER_cert(certificate.read_text())


@pytest.mark.ci
async def test_a_revocation_ends_connections_and_outlasts_its_key(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    files = authority.issue("stolen")
    stolen, id = authority.client_context("http/1.1", shown=files), id_of(files[0])
    other = authority.client_context(shown=authority.issue("other"))
    flags = tls_flags(authority)
    async with running(tmp_path, PATIENT, **flags) as toy:
        node, kept = toy.server.node, await toy.connect(other)
        cut = [await toy.connect(stolen, port) for port in ("toy", "toy_web", "client")]
        http2 = await toy.connect(authority.client_context("h2", shown=files), "client")
        assert await cut[0].ask("/a/1") == "one"
        await toy.put(ROOT + b"no id", b"")
        await toy.put(ROOT + id.encode(), b"note")
        revision = node.state.revision
        assert [await line.read() for line in cut] == ["", "", ""]
        with contextlib.suppress(ConnectionError):
            await asyncio.wait_for(http2.reader.read(), 20)
        await until(lambda: node.vitals().revocations_revision >= revision)
        assert read_remembered(toy.data) == {id: "note"}

        await node.propose(Write(DeleteRange(Selector(ROOT, b"")), author=SYSTEM), soon(20))
        assert await (await toy.connect(stolen)).ask("/a/1") == ""
        await until(lambda: node.state.get(ROOT + id.encode()))
        assert node.state.get(ROOT + id.encode()).value == b"note"
        assert await kept.ask("/a/1") == "one"

    again = Toy(tmp_path, {}, flags).settings
    server = Server(again, await find_initial_cluster(again), ())
    assert server._encryption.revoked.include(parse(der(files[0]))), "before the log is read"
    await server.start()
    await server.stop()


@pytest.mark.ci
async def test_only_root_revokes(tmp_path: Path) -> None:
    async with running(tmp_path) as toy:
        await toy.use_accounts()
        await toy.change(
            GrantPermission("ann", Permission(access=Access.READ_WRITE, key=b"\0", end=b""))
        )
        ann, put = toy.server._access.node_of("ann"), Put(ROOT + b"1F", b"")
        await ann.propose(Write(Put(b"/system/other", b"")), soon(20))
        for op in (put, Txn((), (), (Txn((), (put,)),)), Put(ROOT, b"", sequence=True)):
            with pytest.raises(RequestError, match="needs the role root"):
                await ann.propose(Write(op), soon(20))
        await toy.server._access.node_of("root").propose(Write(put), soon(20))
    entries = (toy.data / "audit.log").read_text().splitlines()
    assert any("revoke certificate" in each and "revoked/1F" in each for each in entries)


@pytest.mark.ci
async def test_revocations_beyond_the_limit_are_not_confirmed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(revocations, "REVOCATIONS_MAX", 1)
    async with running(tmp_path, **tls_flags(Authority(tmp_path))) as toy:
        node = toy.server.node
        await toy.put(ROOT + b"B", b"")
        await until(lambda: node.vitals().revocations_revision == node.state.revision)
        await toy.put(ROOT + b"A", b"")
        await toy.put(b"/later", b"")
        await asyncio.to_thread(read_remembered, toy.data)
        assert node.vitals().revocations_revision == node.state.revision - 2
        assert toy.server._encryption.revoked.ids == {"B"}


@pytest.mark.ci
def test_a_certificate_is_known_by_its_serial_number_and_issuer(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    for file in (authority.issue("ann")[0], authority.certify("user", "ann")[0]):
        found, parsed = identify(der(file)), x509.load_pem_x509_certificate(file.read_bytes())
        assert (found.name, found.is_authority) == ("ann", False)
        assert found.serial == f"{parsed.serial_number:X}"
        for id, included in ((found.id, True), (found.serial, True), (f"{found.serial}-0", False)):
            revoked = RevokedByCluster()
            revoked.update([id])
            assert revoked.include(parse(der(file))) is included
    assert identify_pem(authority.file.read_bytes()).is_authority
    whole = der(file)
    for size in range(len(whole)):
        with pytest.raises(ValueError, match="not a certificate"):
            identify(whole[:size])
        try:
            identify(whole[:size] + b"\x84" + whole[size + 1 :])
        except ValueError:
            continue


def test_a_damaged_file_is_not_taken_for_an_empty_one(tmp_path: Path) -> None:
    assert read_remembered(tmp_path) == {}
    remember(tmp_path, {"1F": ""})
    (tmp_path / FILE).write_bytes((tmp_path / FILE).read_bytes()[:-1])
    with pytest.raises(ConfigError, match="is damaged"):
        read_remembered(tmp_path)


def test_the_settings_that_must_agree_exist() -> None:
    assert {each.name for each in all_settings(SECTIONS).values()} >= AGREED
