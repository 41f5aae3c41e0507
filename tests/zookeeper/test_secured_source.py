"""`import-zookeeper` from a real ZooKeeper with TLS and ACLs, which restarts meanwhile."""

import socket

import pytest
from kazoo.security import make_acl, make_digest_acl

from coordinator.tools.migration.ensemble import connected
from tests.support.bridging import bridging
from tests.support.imports import run
from tests.support.sources import Source, files, guarded
from tests.zookeeper.differential.peers import class_path

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


ACL = [make_digest_acl("ann", "theirs", all=True), make_acl("x509", "CN=shop,O=Old", read=True)]


def test_an_import_names_mistakes_and_follows_across_a_restart(tmp_path):
    with (
        Source(tmp_path, "zookeeper", "127.0.0.1") as source,
        guarded(tmp_path / "ours", "ours") as (node, tls, ours, _),
    ):

        def serves():
            plain = socket.create_connection(("127.0.0.1", source.port), 10)
            with source.context().wrap_socket(plain) as link:
                link.sendall(b"srvr")
                return link.recv(999).startswith(b"Zookeeper version")

        def create(path):
            with connected("it", [source.address], source.tls, [("digest", "ann:theirs")]) as old:
                old.client.create(path, b"1", ACL)

        (tmp_path / "own.pem").write_text(source.key.read_text() + source.certificate.read_text())
        settings = [f"secureClientPort={source.port}", "secureClientPortAddress=127.0.0.1"]
        settings += ["serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory"]
        settings += ["ssl.keyStore.location=own.pem", "ssl.trustStore.location=ca.pem"]
        settings += ["dataDir=data", "admin.enableServer=false"]
        (tmp_path / "zoo.cfg").write_text("\n".join(settings))
        java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path("maven")]
        source.start([*java, "org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg"], serves)
        create("/app")

        command = ["import-zookeeper", "--from", source.address, "--to", node.gateways["zookeeper"]]
        command += ["--user=root:ours", *files("", tls)]
        source.check_mistakes(command, tls)
        command += files("zookeeper-", source.tls)
        wrong = run(*command, "--dry-run", status=1, ZOOKEEPER_DIGEST="ann:wrong")
        assert "does not allow reading" in wrong.output

        with bridging(tmp_path / "log", *command, ZOOKEEPER_DIGEST="ann:theirs") as copy:
            copy.wait_for("copied")
            source.restart()
            create("/app/later")
            copy.wait(lambda: ours.get("/zk/app/later"))
            assert copy.stop() == 0, copy.said()
            assert copy.said().count("x509 subject 'CN=shop,O=Old'") == 1
