"""Runs the calls of scenario.py on a real etcd and on our node. All replies are equal, except for those listed here."""

from typing import Any

import pytest

from tests.etcd import peers
from tests.etcd.comparison import normalise
from tests.etcd.remote import Answer, Remote
from tests.etcd.scenario import calls

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed: make test-etcd"),
]

NEWER = "an etcd 3.5 has the header, as we have"
OTHER_MESSAGE = "the message is that of the gRPC library"
DIFFERENT: dict[str, str] = {
    "defragment": "etcd has no header",
    "members": "etcd has no revision in the header",
    "unknown method": OTHER_MESSAGE,
    "unknown service": OTHER_MESSAGE,
    "quirk: put, and delete from a key on": "etcd treats the range as empty, and the key changes twice",
}
"""Calls to which our node replies differently, and the reasons; docs/clients/etcd.md describes them for users."""
DIFFERENT_IN_DEBIAN = DIFFERENT | {
    "alarms": NEWER,
    "alarms: none to disarm": NEWER,
}
DIFFERENT_IN_NEWEST = DIFFERENT | {
    "txn: future range and missing lease": "of two errors, we report that of the put, as etcd 3.4 does",
}

OWN_FIELDS = frozenset({"version", "dbSize", "dbSizeInUse", "dbSizeQuota", "leader", "hash"}) | {
    *("raftIndex", "raftTerm", "raftAppliedIndex", "members", "hash_revision"),
    *("storageVersion", "downgradeInfo"),
}
"""Fields that differ between servers, or that etcd 3.4 does not have."""


def comparable(answer: Answer) -> Answer:
    code, fields = normalise(answer)
    if isinstance(fields, dict):
        fields = {k: v for k, v in fields.items() if k not in OWN_FIELDS}
    return code, fields


def test_every_call_has_the_same_reply(pair: tuple[Remote, Remote], server: str) -> None:
    expected = DIFFERENT_IN_DEBIAN if server == peers.DEBIAN else DIFFERENT_IN_NEWEST
    different: dict[str, tuple[Any, Any]] = {}
    count = 0
    for call in calls():
        count += 1
        theirs, ours = (
            comparable(remote.call(call.method, call.request, metadata=call.metadata))
            for remote in pair
        )
        if theirs != ours:
            different[call.name] = theirs, ours
    descriptions = [
        f"{name}\n  etcd: {repr(t)[:600]}\n  ours: {repr(o)[:600]}"
        for name, (t, o) in different.items()
    ]
    unexplained = [
        text for name, text in zip(different, descriptions, strict=True) if name not in expected
    ]
    assert not unexplained, f"of {count} calls:\n" + "\n".join(unexplained)
    gone = [name for name in expected if name not in different]
    assert not gone, f"these calls have the same reply now: {gone}"
