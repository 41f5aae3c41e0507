"""The figures that `coordctl top` gets from a node."""

import json

from coordctl import quotas


def test_what_has_no_author_is_counted_until_a_user_writes_it(live, monkeypatch):
    monkeypatch.setattr(quotas, "RATE_PERIOD_S", 0)
    monkeypatch.setattr(quotas, "addresses", lambda client: list(client.endpoints))
    for key in ("/a/1", "/a/2"):
        live.client.put(key, "x" * 10_000)
    (row,) = live.client.usage()
    assert (row.user, row.keys, row.sessions) == ("", 2, live.node.state.session_count)
    assert row.space_bytes // 10_000 == 2 and row.writes >= 2
    ann = live.add_ann(a="read-write")
    live.run("put", "/a/1", "", *ann)
    (own,) = json.loads(live.run("top", "-o", "json", *ann).stdout)["users"]
    assert (own["user"], own["keys"]) == ("ann", 1)
    keys, _, size_bytes = live.node.state.held_by_nobody()
    assert (keys, size_bytes // 10_000) == (1, 1)
