"""Invalid requests get the same status as from a real Consul, and the same error text if clients may rely on it."""

import pytest

from tests.consul.keys import UNKNOWN_SESSION

pytestmark = pytest.mark.full

SAME_TEXT = [
    ("POST", "status/leader", None),
    *(("GET", f"kv/a?{query}", None) for query in ("index=x", "wait=10", "stale&consistent")),
    ("GET", "kv/a?dc=elsewhere", None),
    *((method, "kv/", None) for method in ("GET", "PUT", "DELETE")),
    ("DELETE", "kv/a?recurse&cas=1", None),
    ("PUT", "kv/a?cas=1&acquire=x", None),
    *(
        ("PUT", f"kv/a?{verb}={session}", b"v")
        for verb in ("acquire", "release")
        for session in ("", "x", UNKNOWN_SESSION)
    ),
    *(
        (method, f"session/{verb}/{session}", None)
        for method, verb in (("GET", "info"), ("PUT", "renew"), ("PUT", "destroy"), ("GET", "node"))
        for session in ("", "x", UNKNOWN_SESSION)
    ),
    *(
        ("PUT", "session/create", wanted)
        for wanted in ({"TTL": "5s"}, {"TTL": "25h"}, {"Behavior": "x"}, {"Checks": ["x"]})
    ),
]
SAME_STATUS = [
    ("GET", "kv//a", None),
    ("GET", "nothing", None),
    ("PUT", "session/create", {"Node": "unknown"}),
    *(("PUT", f"event/fire/a?{query}", None) for query in ("tag=t", "node=(", "service=(")),
    ("PUT", "kv/large", b"x" * (512 * 1024 + 1)),
    ("PUT", "kv/large", b"x" * 512 * 1024),
    *(
        ("PUT", "session/create", wanted)
        for wanted in ({"TTL": "10"}, {"TTL": 10}, {"LockDelay": "10"}, {"Name": []}, b"{", [])
    ),
    *(("PUT", "txn", body) for body in (b"", {}, [], [{}], [{"KV": 1}])),
    *(
        ("PUT", "txn", [{"KV": {"Verb": "set", "Key": "a"} | wrong}])
        for wrong in ({"Verb": "x"}, {"Key": ""}, {"Value": "!"}, {"Flags": -1}, {"Flags": 1 << 64})
    ),
    ("PUT", "txn", [{"KV": {"Verb": "get", "Key": "a"}}] * 129),
]


def short(value):
    return str(value)[:60]


@pytest.mark.parametrize(("method", "path", "body"), SAME_TEXT, ids=short)
def test_same_status_and_text(real, ours, method, path, body):
    theirs, found = real.ask(method, path, body), ours.ask(method, path, body)
    assert (found.status, found.text.strip()) == (theirs.status, theirs.text.strip())


@pytest.mark.parametrize(("method", "path", "body"), SAME_STATUS, ids=short)
def test_same_status(real, ours, method, path, body):
    assert ours.ask(method, path, body).status == real.ask(method, path, body).status
