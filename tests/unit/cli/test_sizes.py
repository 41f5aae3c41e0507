import pytest

from coordinator.api import sizes
from coordinator.settings.core import Limits
from coordinator_client import LimitExceeded
from tests.unit.cli.live import running


def keys_of(document):
    return [(each["prefix"], each["keys"]) for each in document["prefixes"]]


@pytest.mark.ci
def test_du_lists_the_largest_prefixes_first(live, monkeypatch):
    monkeypatch.setattr(sizes, "PAGE_KEYS_MAX", 2)
    for key in ("/a/1", "/b/x/1", "/b/x/2", "/b/y", "/gone/1", "top"):
        live.client.put(key, "x" * (9000 if "gone" in key else 10))
    live.client.delete("/gone/1")
    found = live.json("du")
    assert keys_of(found) == [("/gone/", 0), ("/b/", 3), ("/a/", 1), ("top", 1)]
    assert (
        found["prefixes"][0]["size_bytes"] == 0 < found["prefixes"][0]["history_size_bytes"] - 9000
    )
    assert found["total"]["history_size_bytes"] == live.node.state.history_size_bytes
    assert (found["total"]["keys"], found["more"], found["partial"]) == (5, False, False)
    assert keys_of(live.json("du", "/b/")) == [("/b/x/", 2), ("/b/y", 1)]
    assert len(live.json("du", "--depth", 3, "--limit", 0)["prefixes"]) == 6
    assert live.json("du", "/none")["prefixes"] == []
    header, first, rest, total, summary = live.run("du", "--limit", 1).stdout.splitlines()
    assert header.split() == ["KEYS", "SIZE", "HISTORY", "PREFIX"]
    assert first.split() == ["0", "0", "bytes", "9.6", "KiB", "/gone/"]
    assert rest.startswith("5 ") and rest.endswith("(3 more)") and total.endswith("(total)")
    assert summary.startswith("the state takes")


@pytest.mark.ci
def test_du_shows_only_what_the_user_may_read(live):
    for key in ("/a/1", "/secret/1", "/secret/2", "/z/1"):
        live.client.put(key)
    ann = live.add_ann(a="read", secret="write", z="read")
    found = live.json("du", *ann)
    assert keys_of(found) == [("/a/", 1), ("/z/", 1)]
    assert found["partial"] and found["total"]["keys"] == 2
    assert "may not read" in live.run("du", *ann).stdout
    assert not live.json("du", "/a/", *ann)["partial"]
    assert live.run("du", "/secret/", *ann, code=1).stdout == ""
    assert live.run("du", code=1).stdout == ""


def test_a_full_store_points_to_du_which_works():
    with running(Limits(state_size_bytes_max=100_000)) as live:
        with pytest.raises(LimitExceeded, match="`coordctl du`"):
            for number in range(100):
                live.client.put(f"/leak/{number}", "x" * 10_000)
        assert keys_of(live.json("du")) == [("/leak/", number)]
