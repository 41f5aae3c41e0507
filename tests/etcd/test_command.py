"""`coordinator import-etcd` and `export-etcd`, with a real etcd that has awkward data."""

import json

import pytest

from coordinator.gateways.etcd.pb import lease_pb2
from tests.etcd import peers
from tests.etcd.remote import Remote
from tests.etcd.requests import delete, put, txn
from tests.support.imports import ODD_NAMES, following, kill_halfway, nodes, run, seeded
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed: make test-etcd"),
]
KV = "etcdserverpb.KV"
LEASES = {1: 600, (1 << 63) - 1: 9_000_000_000, -(1 << 63) + 1: 3600}
"""The TTL of each lease, by its id."""


def etcdctl(address: str, *arguments: str) -> str:
    return peers.run(["etcdctl", "--endpoints", address, "--command-timeout=60s", *arguments])


def content(address: str, *login: str) -> dict[str, tuple]:
    """Returns values and leases as etcd's own command reads them."""
    found = json.loads(etcdctl(address, *login, "get", "", "--from-key", "-w", "json"))
    return {kv["key"]: (kv.get("value"), kv.get("lease")) for kv in found.get("kvs", ())}


def call(remote: Remote, method: str, request) -> None:
    assert remote.call(method, request)[0] == "OK"


def fill(etcd: Remote, random) -> None:
    for lease, ttl_s in LEASES.items():
        call(
            etcd, "etcdserverpb.Lease/LeaseGrant", lease_pb2.LeaseGrantRequest(ID=lease, TTL=ttl_s)
        )
    for _ in range(12):
        keys = {random.choice(ODD_NAMES).encode() + random.randbytes(4) for _ in range(100)}
        puts = tuple(
            put(
                key,
                random.randbytes(random.choice([0, 1, 3000])),
                lease=random.choice([0, *LEASES]),
            )
            for key in sorted(keys)
        )
        call(etcd, f"{KV}/Txn", txn((), puts))
    for key in (b"\0", b"\xff\xff", b"k" * 8192, b"/config/app", b"/zk/a//b", b"/services/x"):
        call(etcd, f"{KV}/Put", put(key, b"\xff{"))
    size = 3 << 19
    while etcd.call(f"{KV}/Put", put(b"largest", random.randbytes(size)))[0] != "OK":
        size -= 4


def test_awkward_data_moves_over_and_back(tmp_path) -> None:
    with (
        peers.etcd(tmp_path / "etcd") as theirs,
        nodes(tmp_path) as cluster,
        Remote(theirs) as etcd,
    ):
        (ours,) = cluster.endpoints
        fill(etcd, seeded())
        call(etcd, f"{KV}/Put", put(unfit := b"k" * 8193))
        importing = ("import-etcd", "--from", theirs, "--once")
        command = (*importing, "--to", ours)

        plan = run(*command, "--dry-run", status=1)
        assert len(plan.lines("would leave out")) == 1 and content(ours) == {}
        assert len(plan.lines("would copy")) == len(content(theirs)) - 1
        (setting,) = plan.lines("the setting")
        assert "key_size_bytes_max" in setting and setting.endswith("at least 8193")

        kill_halfway(ours, 700_000, *importing)
        assert 0 < len(content(ours)) < len(content(theirs)) - 1
        assert "--overwrite" in run(*command, status=1).errors
        done = run(*command, "--overwrite", status=1)
        assert done.lines(f"left out key '{unfit.decode()}': coordinator refuses")
        assert done.output.endswith(": 1 left out\n")
        call(etcd, f"{KV}/DeleteRange", delete(unfit))
        assert content(ours) == content(theirs)
        left = json.loads(etcdctl(ours, "lease", "timetolive", "1", "-w", "json"))["ttl"]
        assert 100 < left <= 600

        for words in (
            "user add root:secret",
            "user grant-role root root",
            "user add shop:secret",
            "role add shop",
            "user grant-role shop shop",
            "role grant-permission shop --prefix read UPPER",
            "auth enable",
        ):
            etcdctl(theirs, *words.split())
        etcdctl(ours, "put", "added", "1")
        before = content(ours)
        for login in (), ("--etcd-user", "shop:secret"), ("--etcd-user", "root:wrong"):
            assert "the etcd refuses" in run(*command, "--overwrite", *login, status=1).errors
        run(*command, "--overwrite", "--etcd-user", "shop:secret", "--prefix", "UPPER")
        assert content(ours) == before

        etcdctl(ours, "del", "largest")
        back = ("export-etcd", "--from", ours, "--to", theirs, "--once", "--overwrite")
        run(*back, ETCDCTL_USER="root", ETCDCTL_PASSWORD="secret")
        assert content(theirs, "--user", "root:secret") == content(ours)


def test_changes_are_followed(tmp_path) -> None:
    with (
        peers.etcd(tmp_path / "etcd") as theirs,
        nodes(tmp_path) as cluster,
        Remote(theirs) as etcd,
    ):
        (ours,) = cluster.endpoints
        for first in range(0, 600, 100):
            call(
                etcd,
                f"{KV}/Txn",
                txn((), tuple(put(b"k%d" % n) for n in range(first, first + 100))),
            )
        with following("import-etcd", "--from", theirs, "--to", ours):
            for number in range(50):
                call(etcd, f"{KV}/Txn", txn((), (put(b"new%d" % number), delete(b"k%d" % number))))
            # Deletions that the source has reported need no confirmation.
            call(etcd, f"{KV}/DeleteRange", delete(b"k", b"l"))
            wait_until(lambda: content(ours) == content(theirs), 60)


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (("--from", "nowhere"), "--from: 'nowhere' is not of the form host:port"),
        (("--from", "a:1", "--etcd-cacert", "none.pem"), "the etcd: can't read none.pem"),
        (("--from", "a:1", "--cacert", "none.pem"), "coordinator: can't read none.pem"),
        ((), "Missing option '--from'"),
    ],
)
def test_invalid_arguments_and_conflicts_are_refused(arguments: tuple[str, ...], text: str) -> None:
    assert text in run("import-etcd", *arguments, status=2).errors
