"""A real etcd that is restored from a snapshot of our node has the same keys, history and leases."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from coordinator.gateways.etcd.pb import kv_pb2, lease_pb2
from coordinator.settings.core import Limits
from coordinator_client.testing.nodes import Nodes
from tests.etcd import peers
from tests.etcd.remote import Remote, Watching, plain
from tests.etcd.requests import delete, get, put, txn

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed"),
]

KEY_COUNT = 100_000
KEYS, ALL = b"\0", b"\0"


class Server:
    """Our node or an etcd. Its calls must succeed."""

    def __init__(self, endpoint: str, remote: Remote) -> None:
        self.endpoint = endpoint
        self.remote = remote

    def call(self, method: str, request: Any) -> dict[str, Any]:
        code, answer = self.remote.call(f"etcdserverpb.{method}", request)
        assert code == "OK", (method, code, answer)
        found: dict[str, Any] = answer
        return found

    def put(self, key: bytes, value: bytes = b"", **more: Any) -> None:
        self.call("KV/Put", put(key, value, **more))

    def txn(self, *operations: Any) -> None:
        self.call("KV/Txn", txn(success=operations))

    def delete(self, key: bytes, range_end: bytes = b"") -> None:
        self.call("KV/DeleteRange", delete(key, range_end))

    def compact(self, revision: int) -> None:
        self.call("KV/Compact", kv_pb2.CompactionRequest(revision=revision, physical=True))

    def grant(self, id: int, ttl_s: int) -> None:
        self.call("Lease/LeaseGrant", lease_pb2.LeaseGrantRequest(ID=id, TTL=ttl_s))

    def keys_at(self, revision: int) -> dict[str, Any]:
        found = self.call("KV/Range", get(KEYS, ALL, revision=revision))
        return {name: found.get(name) for name in ("kvs", "count")}

    def leases(self) -> list[Any]:
        found = []
        for lease in self.call("Lease/LeaseLeases", lease_pb2.LeaseLeasesRequest()).get(
            "leases", ()
        ):
            question = lease_pb2.LeaseTimeToLiveRequest(ID=int(lease["ID"]), keys=True)
            answer = self.call("Lease/LeaseTimeToLive", question)
            found.append((answer["ID"], answer["grantedTTL"], sorted(answer.get("keys", ()))))
        return sorted(found)

    def events(self, first_revision: int) -> list[Any]:
        """Returns all events from a revision on, with previous values."""
        first_revision = max(first_revision, 2)  # the first change has revision 2
        if first_revision > self.remote.revision():
            return []
        watching = Watching(self.remote)
        watching.create(key=KEYS, range_end=ALL, prev_kv=True, start_revision=first_revision)
        found: list[Any] = []
        last = 0
        while last < self.remote.revision():
            response = watching.next()
            found += map(plain, response.events)
            last = max([last, *(event.kv.mod_revision for event in response.events)])
        watching.close()
        return found


@pytest.fixture
def ours(tmp_path: Path) -> Iterator[Server]:
    with Nodes(tmp_path / "ours", 1) as nodes, Remote(nodes[0].endpoint) as remote:
        yield Server(nodes[0].endpoint, remote)


def save(ours: Server, folder: Path) -> Path:
    """Saves a snapshot with etcdctl."""
    file = folder / "saved"
    peers.run(["etcdctl", "--endpoints", ours.endpoint, "snapshot", "save", str(file)])
    return file


def check_restored(ours: Server, folder: Path) -> dict[str, Any]:
    """Restores an etcd and compares it with our node. Returns the output of `snapshot status`."""
    file = save(ours, folder)
    status = peers.snapshot_status(file)
    with (
        peers.Etcds(folder / "etcd", 1, snapshot=file) as etcds,
        Remote(etcds.endpoints[0]) as remote,
    ):
        theirs = Server(etcds.endpoints[0], remote)
        assert theirs.remote.revision() == ours.remote.revision()
        assert theirs.leases() == ours.leases()
        compacted = ours.remote.compacted_revision()
        assert theirs.remote.compacted_revision() == compacted
        for revision in range(max(compacted, 1), ours.remote.revision() + 1):
            assert theirs.keys_at(revision) == ours.keys_at(revision), revision
        assert theirs.events(compacted + 1) == ours.events(compacted + 1)
        # Both servers continue with the same revisions.
        for server in (theirs, ours):
            server.txn(put(b"a", b"later"), delete(b"b", b"c"))
        assert theirs.keys_at(0) == ours.keys_at(0)
    return status


def fill(ours: Server) -> None:
    """Makes changes of every kind."""
    ours.grant(7, 1000)
    ours.grant(-5, 2000)
    ours.grant(9, 3000)
    ours.put(b"a", b"1", lease=7)
    ours.put(b"a", b"2", lease=-5)
    ours.txn(put(b"b1", b"x"), put(b"a1", b"y", lease=9), put(b"b2", b"z"), put(b"gone"))
    ours.put(b"k" * Limits().key_size_bytes_max, b"long key")
    ours.delete(b"gone")
    ours.put(b"gone", b"again")
    ours.txn(put(b"b3"), delete(b"b1"), delete(b"gone"), put(b"a"))
    ours.call("Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=9))
    ours.put(b"large", bytes(range(256)) * 6000)


def test_history_and_leases(ours: Server, tmp_path: Path) -> None:
    fill(ours)
    status = check_restored(ours, tmp_path)
    assert status["revision"] == 10


@pytest.mark.parametrize("compacted", range(2, 11))
def test_compacted_history(ours: Server, tmp_path: Path, compacted: int) -> None:
    fill(ours)
    ours.compact(compacted)
    check_restored(ours, tmp_path)


def test_an_empty_store(ours: Server, tmp_path: Path) -> None:
    assert check_restored(ours, tmp_path)["totalSize"] > 0


def test_a_store_whose_last_key_was_deleted_and_compacted(ours: Server, tmp_path: Path) -> None:
    ours.put(b"a")
    ours.delete(b"a")
    ours.compact(3)
    assert check_restored(ours, tmp_path)["revision"] == 3


def test_users_and_roles(ours: Server, tmp_path: Path) -> None:
    def etcdctl(server: Server, *words: str) -> str:
        return peers.run(["etcdctl", "--endpoints", server.endpoint, *words])

    for words in (
        "user add root:secret",
        "user add ann:secret",
        "role add reader",
        "role grant-permission reader read /a/ /a0",
        "role grant-permission reader readwrite /b/ --from-key",
        "user grant-role root root",
        "user grant-role ann reader",
    ):
        etcdctl(ours, *words.split())
    file = save(ours, tmp_path)
    with (
        peers.Etcds(tmp_path / "etcd", 1, snapshot=file) as etcds,
        Remote(etcds.endpoints[0]) as remote,
    ):
        theirs = Server(etcds.endpoints[0], remote)
        for words in ("user list", "role get reader", "user get ann", "user get root"):
            assert etcdctl(theirs, *words.split()) == etcdctl(ours, *words.split())
        for user in ("root", "ann"):
            words = ("--endpoints", theirs.endpoint, "user", "passwd", user, "--interactive=false")
            peers.run(["etcdctl", *words], given="new\n")
        etcdctl(theirs, "auth", "enable")
        as_ann = ("--user", "ann:new")
        assert etcdctl(theirs, "get", "/a/1", *as_ann) == ""
        assert etcdctl(theirs, "put", "/b/1", "x", *as_ann) == "OK\n"


def test_many_keys(ours: Server, tmp_path: Path) -> None:
    for start in range(0, KEY_COUNT, 100):
        ours.txn(
            *(put(b"%06d" % (n * 7919 % KEY_COUNT), b"%d" % n) for n in range(start, start + 100))
        )
    compacted = ours.remote.revision() // 2
    ours.compact(compacted)
    file = save(ours, tmp_path)
    assert peers.snapshot_status(file)["revision"] == ours.remote.revision()
    with (
        peers.Etcds(tmp_path / "etcd", 1, snapshot=file) as etcds,
        Remote(etcds.endpoints[0]) as remote,
    ):
        theirs = Server(etcds.endpoints[0], remote)
        for revision in (compacted, 0):
            assert theirs.keys_at(revision) == ours.keys_at(revision)
        assert theirs.keys_at(0)["count"] == str(KEY_COUNT)
