"""Alarms that an operator raises have the same effect as in a real etcd."""

import time
from pathlib import Path

import pytest

from coordinator.gateways.etcd.pb import concurrency_pb2, kv_pb2, lease_pb2, maintenance_pb2
from coordinator_client.testing.nodes import Nodes
from tests.etcd import peers
from tests.etcd.remote import Answer, Remote
from tests.etcd.requests import delete, get, put, txn

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed"),
]

GET, RAISE, CLEAR = 0, 1, 2
CALLS = (
    ("KV/Put", put(b"a")),
    ("KV/Range", get(b"a")),
    ("KV/Txn", txn(success=(get(b"a"),))),
    ("KV/Txn", txn(success=(delete(b"x"),))),
    ("KV/Txn", txn(success=(delete(b"x"),), failure=(put(b"a"),))),
    ("KV/DeleteRange", delete(b"x")),
    ("Lease/LeaseRevoke", lease_pb2.LeaseRevokeRequest(ID=99)),
    ("Lease/LeaseGrant", lease_pb2.LeaseGrantRequest(ID=98, TTL=10)),
    ("Lease/LeaseLeases", lease_pb2.LeaseLeasesRequest()),
)


def alarm(remote: Remote, action: int, member: int = 0, kind: int = 0) -> Answer:
    request = maintenance_pb2.AlarmRequest(action=action, memberID=member, alarm=kind)  # type: ignore[arg-type]  # numbers of enums
    deadline = time.monotonic() + 10
    while True:
        code, answer = remote.call("etcdserverpb.Maintenance/Alarm", request)
        # A cluster that has just started does not know yet whether all its members support alarms.
        if answer != "etcdserver: not capable" or time.monotonic() > deadline:
            break
        time.sleep(0.05)
    return code, answer.get("alarms", []) if code == "OK" else answer


def answers(remote: Remote, kind: int) -> list[Answer]:
    found = [alarm(remote, RAISE, 3, kind), alarm(remote, RAISE, 3, kind), alarm(remote, GET)]
    found.append(alarm(remote, GET, kind=3 - kind))
    found += [remote.call(f"etcdserverpb.{method}", request) for method, request in CALLS]
    found.append(remote.call("v3lockpb.Lock/Lock", concurrency_pb2.LockRequest(name=b"l")))
    if kind == maintenance_pb2.CORRUPT:
        compaction = kv_pb2.CompactionRequest(revision=2)
        found.append(remote.call("etcdserverpb.KV/Compact", compaction))
    found += [alarm(remote, CLEAR, 4, kind), alarm(remote, CLEAR, 3, kind)]
    found += [alarm(remote, CLEAR, 3, kind), alarm(remote, GET)]
    found.append(remote.call("etcdserverpb.KV/Put", put(b"a")))
    return found


@pytest.mark.parametrize("kind", [maintenance_pb2.NOSPACE, maintenance_pb2.CORRUPT])
def test_answers_are_the_same(pair: tuple[Remote, Remote], kind: int) -> None:
    theirs, ours = pair
    assert answers(ours, kind) == answers(theirs, kind)


def test_an_alarm_survives_restarts_until_etcdctl_clears_it(tmp_path: Path) -> None:
    with Nodes(tmp_path, 3) as nodes:
        endpoints = ["etcdctl", "--endpoints", ",".join(nodes.endpoints)]
        with Remote(nodes[0].endpoint) as remote:
            raised = alarm(remote, RAISE, 3, maintenance_pb2.NOSPACE)
            assert raised == ("OK", [{"memberID": "3", "alarm": "NOSPACE"}])
        nodes.leader().kill()
        nodes.leader()
        for node in nodes:
            node.stop()
        nodes.recover()
        assert peers.run([*endpoints, "alarm", "list"]) == "memberID:3 alarm:NOSPACE \n"
        for node in nodes:
            with Remote(node.endpoint) as remote:
                code, text = remote.call("etcdserverpb.KV/Put", put(b"a"))
                assert (code, text) == (
                    "RESOURCE_EXHAUSTED",
                    "etcdserver: mvcc: database space exceeded",
                )
        assert peers.run([*endpoints, "alarm", "disarm"]) == "memberID:3 alarm:NOSPACE \n"
        assert peers.run([*endpoints, "put", "a", "1"]) == "OK\n"
