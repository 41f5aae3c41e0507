"""`coordctl quota` and `coordctl top`, without a cluster."""

from types import SimpleNamespace

import pytest

from coordctl import quotas
from coordinator_client import Quota, Unavailable, Usage

STORED = Quota(b"/a/", "", {"keys": 5, "size_bytes": 9}, {"keys": 1, "size_bytes": 4})


@pytest.mark.parametrize(
    ("given", "call", "limits"),
    [
        ("--size 2MiB", "set_quota", {"keys": 5, "size_bytes": 2 << 20}),
        ("--size 3kB --keys 0", "set_quota", {"keys": 0, "size_bytes": 3000}),
        ("--keys none", "set_quota", {"size_bytes": 9}),
        ("--keys none --size none", "delete_quota", {}),
    ],
)
def test_set_keeps_the_other_limits(coordctl, given, call, limits):
    coordctl.client.answers |= {"quotas": (STORED,), call: None}
    coordctl.run("quota", "set", "prefix", "/a/", *given.split())
    assert coordctl.client.calls[1] == (call, (), {"prefix": b"/a/", "user": "", **limits})


@pytest.mark.parametrize(
    "given", ["", "--size 1.5MiB", "--size 1TB", "--keys -1", f"--size {2**62}GB"]
)
def test_invalid_limits(coordctl, given):
    coordctl.run("quota", "set", "prefix", "/a/", *given.split(), code=2)
    assert not coordctl.client.calls


def test_list(coordctl):
    coordctl.client.answers["quotas"] = STORED, Quota(b"", "ann", {"writes_per_s": 7}, {})
    rows = [line.split() for line in coordctl.run("quota", "list").stdout.splitlines()]
    assert rows[1] == ["prefix", "/a/", "keys", "1", "5"]
    assert rows[3][:3] + rows[3][-1:] == ["user", "ann", "writes_per_s", "7"]
    assert coordctl.json("quota", "list")["quotas"][1] == {
        "user": "ann",
        "limits": {"writes_per_s": 7},
        "used": {},
    }


def test_top_adds_up_the_members(coordctl, monkeypatch):
    clock = SimpleNamespace(now=0.0)
    timer = SimpleNamespace(monotonic=lambda: clock.now, sleep=lambda s: setattr(clock, "now", 2.0))
    monkeypatch.setattr(quotas, "time", timer)

    def usage(address=None):
        if address == "c:1":
            raise Unavailable("it is down")
        writes = 100 + int(10 * clock.now)
        return Usage("ann", 3, 2, 900, 1, 1, 1, 1, writes), Usage("bob", 0, 0, 0, 9, 0, 0, 0, 5)

    members = [SimpleNamespace(client_address=f"{name}:1") for name in "abc"]
    coordctl.client.answers |= {"usage": usage, "members": members}
    done = coordctl.run("top")
    assert done.stdout.splitlines()[1].split() == ["ann", "3", "900", "bytes", *"22222", "20"]
    assert "c:1 is left out" in done.stderr
    clock.now = 0.0
    (first,) = coordctl.json("top", "--sort", "watches", "--limit", "1")["users"]
    assert (first["user"], first["watches"], first["writes_per_s"]) == ("bob", 18, 0)
