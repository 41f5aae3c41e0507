"""Tests what a node reports about its certificates."""

import time

import httpx
import pytest
import structlog.testing
from prometheus_client.parser import text_string_to_metric_families

from coordinator.certificates.validity import (
    DAY_S,
    Validity,
    validity_of_authorities,
    validity_of_chain,
)
from coordinator.server.bootstrap import find_initial_cluster
from coordinator.server.server import Server
from coordinator.settings.core import Settings
from coordinator.tools.certs.authority import Use, create_authority
from coordinator.tools.certs.folder import CertificateFolder
from coordinator_common.certificates.chains import Authorities
from coordinator_common.certificates.x509 import parse_pem
from tests.support.ports import find_free_ports
from tests.support.waiting import until


@pytest.fixture
def folder(tmp_path):
    folder = CertificateFolder(tmp_path)
    folder.store("ca", create_authority(1000))
    return folder


def certify(folder, hosts, days=100):
    return folder.store("n1", folder.authority().issue(Use.NODE, "n1", hosts, days), replace=True)


def days_until(time_s):
    return round((time_s - time.time()) / DAY_S)


@pytest.mark.parametrize(
    ("hosts", "named", "missing"),
    [
        ("10.0.0.1 fd00::1", "10.0.0.1 fd00:0::1 n1", "10.0.0.2 localhost"),
        ("A.example *.b.example", "a.EXAMPLE a.example. x.b.example", "b.example x.y.b.example n1"),
    ],
)
def test_hosts_match_as_they_do_for_clients(folder, hosts, named, missing):
    own = parse_pem(certify(folder, hosts.split()).certificate.read_bytes())
    found = [
        validity_of_chain(own, Authorities(), host).missing_host
        for host in f"{named} {missing}".split()
    ]
    assert [*filter(None, found)] == missing.split()


def test_roots_that_are_not_in_use_end_with_the_last():
    roots = parse_pem(b"".join(create_authority(days).certificate for days in (20, 30, 10)))
    assert days_until(validity_of_authorities(Authorities(roots)).expires_s) == 30
    none = Authorities(parse_pem(b"unreadable"))
    assert validity_of_chain([], none, "a.example") == validity_of_authorities(none) == Validity()


@pytest.mark.ci
async def test_a_node_reports_the_certificates_that_it_uses(folder, tmp_path, monkeypatch):
    pair, ca = certify(folder, ["other.example"]), str(folder.pair("ca").certificate)
    clients, peers, http = (f"127.0.0.1:{port}" for port in find_free_ports(3))
    settings = Settings(
        data_dir=str(tmp_path / "data"),
        client_address=clients,
        peer_address=peers,
        http_address=http,
        tls_cert_file=str(pair.certificate),
        tls_key_file=str(pair.key),
        peer_tls_cert_file=str(pair.certificate),
        peer_tls_key_file=str(pair.key),
        peer_tls_ca_file=ca,
    )

    async def metric(name):
        async with httpx.AsyncClient(trust_env=False, timeout=60) as client:
            text = (await client.get(f"http://{http}/metrics")).text
        (family,) = (each for each in text_string_to_metric_families(text) if each.name == name)
        return {sample.labels["setting"]: sample.value for sample in family.samples}

    async def days_left():
        found = await metric("coordinator_certificate_expiry_timestamp_seconds")
        return {setting: days_until(time_s) for setting, time_s in found.items()}

    initial = await find_initial_cluster(settings)
    with structlog.testing.capture_logs() as lines:
        server = Server(settings, initial)
    assert [line["host"] for line in lines if "does not name" in line["event"]] == ["127.0.0.1"]
    in_use = server.node.measures.certificates
    assert [each.missing_host for each in in_use()] == ["127.0.0.1", "", ""]
    await server.start()
    try:
        wanted = {"tls_cert_file": 100, "peer_tls_cert_file": 100, "peer_tls_ca_file": 1000}
        assert await days_left() == wanted
        certify(folder, ["127.0.0.1"], days=200)
        await until(lambda: [days_until(each.expires_s) for each in in_use()[:2]] == [200] * 2, 60)
        assert not in_use()[0].missing_host
        failing = "coordinator_certificate_reload_failing"
        await until(lambda: not any(each.reload_error for each in in_use()), 60)
        assert await metric(failing) == {"tls_cert_file": 0, "peer_tls_cert_file": 0}
        pair.key.unlink()
        await until(lambda: all(each.reload_error for each in in_use()[:2]), 60)
        assert await metric(failing) == {"tls_cert_file": 1, "peer_tls_cert_file": 1}
        later_s = time.time() + 175 * DAY_S
        monkeypatch.setattr(time, "time", lambda: later_s)
        due = await metric("coordinator_certificate_renewal_due")
        assert due == {"tls_cert_file": 1, "peer_tls_cert_file": 1, "peer_tls_ca_file": 0}
    finally:
        await server.stop()
