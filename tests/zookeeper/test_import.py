"""`coordinator import-zookeeper` copies a real ZooKeeper, follows it, and compares."""

from __future__ import annotations

import contextlib
import signal
import subprocess
import sys

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from tests.cluster.harness import Cluster
from tests.waiting import wait_until
from tests.zookeeper.differential.peers import class_path, real_zookeeper

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

DIGEST = ("--zookeeper-digest", "ann:secret")


@contextlib.contextmanager
def client_of(address: str):
    client = KazooClient(address, auth_data=[("digest", "ann:secret")])
    client.start(60)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def command(source: str, target: str, *more: str) -> list[str]:
    program = [sys.executable, "-m", "coordinator", "import-zookeeper"]
    return [*program, "--from", source, "--to", target, *more]


def refusal(*arguments: str) -> str:
    done = subprocess.run(command(*arguments), capture_output=True, text=True, timeout=120)
    assert done.returncode == 1 and done.stderr.count("\n") == 1, done.stderr
    return done.stderr


def test_import(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("COORDINATOR_ZOOKEEPER_IMPORT", "true")
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(tmp_path / "cluster")))
        cluster.start(3)
        cluster.wait_accounts()
        target = ",".join(node.gateways["zookeeper"] for node in cluster.nodes)
        source, _ = stack.enter_context(real_zookeeper(tmp_path, class_path("debian")))
        theirs, ours = (stack.enter_context(client_of(each)) for each in (source, target))
        private = [make_digest_acl("ann", "secret", all=True)]
        theirs.create("/private", None, private)
        for _ in range(300):
            last = theirs.create("/queue/item-", b"x", sequence=True, makepath=True)
        theirs.delete(last)
        theirs.set("/queue", b"1")
        theirs.create("/gone/child/grandchild", makepath=True)
        theirs.create("/alive", ephemeral=True)
        assert "--zookeeper-digest" in refusal(source, target, "--once")
        ours.create("/old")
        assert "--overwrite" in refusal(source, target, "--once", *DIGEST)
        following = command(source, target, "--overwrite", *DIGEST)
        process = stack.enter_context(
            subprocess.Popen(following, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        )
        stack.callback(process.kill)
        assert "copied" in process.stderr.readline()
        ours.sync("/")
        assert ours.exists("/alive").ephemeralOwner and ours.get("/private")[0] is None
        cluster.kill(cluster.leader())
        theirs.delete("/gone", recursive=True)
        theirs.create("/new/child", b"2", makepath=True)
        theirs.set_acls("/queue", private)
        exists = ours.exists
        wait_until(lambda: ours.retry(exists, "/new/child") and not ours.retry(exists, "/gone"), 60)
        process.send_signal(signal.SIGINT)
        output, errors = process.communicate(timeout=120)
        assert process.returncode == 0 and output.endswith("305: no differences\n"), output + errors
        ours.sync("/")
        (data, stat), original = ours.get("/queue"), theirs.exists("/queue")
        assert (data, stat.version, stat.ctime) == (b"1", 1, original.ctime)
        assert ours.get_acls("/queue")[0] == private and not ours.exists("/alive")
        assert ours.create("/queue/item-", sequence=True) == "/queue/item-0000000300"


def test_no_client_bypasses_acls_unless_the_setting_allows_it(cluster) -> None:
    cluster.wait_accounts()
    address = cluster.nodes[0].gateways["zookeeper"]
    assert "zookeeper_import" in refusal(address, address, "--once")
