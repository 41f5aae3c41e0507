"""Passwords and ending certificates in a cluster from `init`, with real nodes."""

import json
import socket
import ssl
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import httpx
import pytest
from click.testing import CliRunner

from coordctl.commands import root as coordctl
from coordinator.cli import main as coordinator
from coordinator.tools.certs import authority
from coordinator_client import LoginFailed, PermissionDenied, Tls, connect
from coordinator_common.addresses import host_and_port
from tests.cluster.from_init import from_init
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(400)]


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("COORDINATOR_TOKENS", str(tmp_path / "tokens.json"))
    settings = {"metrics_name_quotas": True, "limits_logins_per_s_max": 1000}
    with from_init(tmp_path, **settings) as cluster:
        yield cluster


def run(cluster, *words, stdin="", code=0):
    """Runs `coordctl` with only the authority's certificate."""
    done = CliRunner(env=dict.fromkeys(("COORDINATOR_CERT", "COORDINATOR_KEY"))).invoke(
        coordctl,
        [f"--endpoints={','.join(cluster.endpoints)}", "--timeout=60", *map(str, words)],
        input=stdin,
    )
    assert code in (None, done.exit_code), done.output
    return done.output


def files_of(cluster, user):
    tls = cluster.tls(user)
    return "--cert", tls.cert_file, "--key", tls.key_file


def test_a_person_replaces_her_first_password(cluster, tmp_path):
    cluster.add_user("ann", "--app shop")
    as_root, as_ann = files_of(cluster, "root"), files_of(cluster, "ann")
    assert "only the role root" in run(cluster, *as_ann, "user", "passwd", stdin="mine", code=1)
    run(cluster, *as_root, "user", "passwd", "ann", stdin="first")
    run(cluster, "login", "ann", stdin="first")
    plain, old = Tls(cluster.admin / "ca.pem"), tmp_path / "old"
    with cluster.connect("ann") as client:
        elsewhere = client.issue_token("ann", "first").token

    assert "--old-password-file" in run(cluster, "user", "passwd", stdin="mine", code=2)
    change = "user", "passwd", "--old-password-file", old
    old.write_text("guess\n")
    assert "old password is wrong" in run(cluster, *change, stdin="mine", code=1)
    assert "LOGIN_FAILED" in run(cluster, *as_root, "audit", "--user", "ann")
    cluster.kill(cluster.leader())
    cluster.leader(60)
    old.write_bytes(b"\xef\xbb\xbffirst\r\n")
    run(cluster, *change, stdin="mine")
    assert "you are ann" in run(cluster, "auth", "status")
    run(cluster, "--token", elsewhere, "put", "/shop/a", "1", code=1)
    assert "change password" in run(cluster, *as_root, "audit", "--user", "ann", code=None)

    # This program has the stored login, and keeps its watch.
    with (
        connect(cluster.endpoints, tls=plain, timeout_s=60) as client,
        client.watch("/shop/a") as watch,
    ):
        with pytest.raises(PermissionDenied, match="also give the old one"):
            client.change_password("ann", "third")
        client.change_password("ann", "third", old_password="mine")
        client.put("/shop/a", "2")
        assert next(iter(watch))
        client.change_password("ann", "fourth")
        with pytest.raises(LoginFailed):
            client.issue_token("ann", "third")
    run(cluster, "--user", "ann:fourth", "user", "passwd", stdin="fifth")
    assert "you are ann" in run(cluster, "auth", "status")

    # A stored login overrides only the certificate with which it was made.
    assert "you are root" in run(cluster, *as_root, "auth", "status")
    assert "you are root" in run(cluster, "--context", cluster.admin, "auth", "status")
    assert "you are ann" in run(cluster, *as_root, "--user", "ann", "auth", "status")
    run(cluster, *as_root, "login", "ann", stdin="fifth")
    assert "you are ann" in run(cluster, *as_root, "auth", "status")


def test_certificates_that_end_soon_are_announced_on_every_port(cluster, monkeypatch):
    node, users = cluster.nodes[0], ("client", "consul", "redis", "zookeeper")
    with monkeypatch.context() as patch:
        patch.setattr(authority, "now", lambda: datetime.now(UTC) - timedelta(days=360))
        for user in users:
            cluster.add_user(user)
    cluster.ctl("quota", "set", "user", "redis", "--sessions", "10")

    def hold(user, stack):
        tls = cluster.tls(user)
        context = ssl.create_default_context(cafile=tls.ca_file)
        context.load_cert_chain(tls.cert_file, tls.key_file)
        plain = socket.create_connection(host_and_port(node.addresses[user]), 60)
        stack.enter_context(context.wrap_socket(plain, server_hostname="127.0.0.1"))

    def named(*login):
        found = json.loads(run(cluster, *login, "doctor", "-o", "json", code=None))["findings"]
        text = "".join(each["problem"] for each in found if each["check"] == "client-certificates")
        return tuple(user for user in users if f"'{user}' (in 5 days)" in text)

    def counts():
        lines = httpx.get(f"http://{node.http}/metrics", trust_env=False).text.splitlines()
        prefix = "coordinator_client_certificates_ending"
        return [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]

    as_root = files_of(cluster, "root")
    assert counts() == ['{name=""} 0.0']
    with ExitStack() as stack:
        for user in users:
            hold(user, stack)
        wait_until(lambda: named(*as_root) == users, 60)
        assert named() == ()
        assert named(*files_of(cluster, "client")) == ("client",)
        assert counts() == ['{name=""} 3.0', '{name="redis"} 1.0']
    done = CliRunner().invoke(coordinator, ["certs", "renew", str(cluster.admin), *users])
    assert done.exit_code == 0, done.output
    with ExitStack() as stack:
        for user in users[1:]:
            hold(user, stack)
        with connect(cluster.endpoints[1], tls=cluster.tls("client"), timeout_s=60) as moved:
            moved.auth_status()
        wait_until(lambda: named(*as_root) == (), 60)
    wait_until(lambda: counts() == ['{name=""} 0.0'], 120)
