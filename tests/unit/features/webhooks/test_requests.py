"""The bodies of webhooks."""

import json
import random
from typing import Any

from coordinator.features.webhooks.backlog import Backlog, changes_in
from coordinator.features.webhooks.definitions import Progress
from coordinator.features.webhooks.requests import Request, compacted_request
from coordinator.node.reads.watches import MatchedBatch
from coordinator.state.model import Cause, Event, KeyValue, Stamp

SIZE_MAX = 2_000


def put(key: bytes, value: bytes, revision: int) -> Event:
    return Event(key, KeyValue(key, value, revision, revision, 1, 0), None)


def batch(revision: int, *events: Event) -> MatchedBatch:
    return MatchedBatch(revision, events, Stamp("ann", 1_000))


def changes_requests(webhook, revision, batches, size_max):
    """Yields the requests for a target that accepts everything."""
    backlog = Backlog(webhook, lambda: Progress(revision), size_max)
    for change in changes_in(batches):
        backlog.add(change)
    while backlog:
        yield (request := backlog.next())
        revision = request.revision
        backlog.remove(request)


def read(requests: list[Request]) -> list[Any]:
    return [json.loads(request.body) for request in requests]


def test_a_lowered_limit_applies_to_a_request_that_was_saved() -> None:
    batches = [batch(5, put(b"/a", b"x" * 1_500, 5), put(b"/b", b"x" * 1_500, 5))]
    _, failed = changes_requests("w", 4, batches, SIZE_MAX)
    progress = Progress(4, request=failed.plan)
    backlog = Backlog("w", lambda: progress, 1_000)
    for change in changes_in(batches):
        backlog.add(change)
    assert backlog.repeat() is None
    (change,) = json.loads(backlog.next().body)["events"][0]["changes"]
    assert (change["key"], change["truncated"]) == ("/b", True)


def test_a_request_has_the_changes_of_several_revisions() -> None:
    batches = [
        batch(5, put(b"/a", b"x", 5), put(b"\xff", b"\xfe", 5)),
        batch(7, Event(b"/a", None, None, Cause.SESSION_EXPIRED)),
    ]
    (request,) = changes_requests("w", 4, batches, SIZE_MAX)
    assert request.revision == 7
    body = json.loads(request.body)
    assert (body["type"], body["webhook"], body["revision"]) == ("changes", "w", 7)
    first, second = body["events"]
    assert (first["revision"], first["author"]) == (5, "ann")
    assert first["time"] == "1970-01-01T00:00:01.000Z"
    assert [change["type"] for change in first["changes"]] == ["put", "put"]
    assert first["changes"][1]["key_base64"] == "/w==" and "partial" not in first
    assert second["changes"] == [{"type": "delete", "key": "/a", "cause": "session_expired"}]


def test_the_same_changes_have_the_same_id() -> None:
    one, again = (
        list(changes_requests("w", 4, [batch(5, put(b"a", b"x", 5))], SIZE_MAX)) for _ in "ab"
    )
    (other,) = changes_requests("w", 4, [batch(5, put(b"a", b"y", 5))], SIZE_MAX)
    assert one == again and one[0].id != other.id


def test_large_revisions_are_divided_and_complete_at_their_end() -> None:
    random.seed(5)
    revisions = [
        batch(n, *(put(b"%d/%d" % (n, i), bytes(random.randrange(400)), n) for i in range(12)))
        for n in range(10, 15)
    ]
    requests = list(changes_requests("w", 9, revisions, SIZE_MAX))
    assert len(requests) > 10 and len({request.id for request in requests}) == len(requests)
    keys, done = [], 9
    for request, body in zip(requests, read(requests), strict=True):
        assert len(request.body) < SIZE_MAX + 1_000
        assert body["revision"] == request.revision >= done
        done = request.revision
        for event in body["events"]:
            keys += [change["key"] for change in event["changes"]]
            # A revision is only delivered with its last part.
            assert event.get("partial", False) == (event["revision"] > request.revision)
    assert keys == [f"{n}/{i}" for n in range(10, 15) for i in range(12)] and done == 14


def test_a_value_that_is_too_large_is_cut() -> None:
    for value in (b"x" * 5_000, b"\0" * 5_000, b"\xff" * 5_000):
        (request,) = changes_requests("w", 4, [batch(5, put(b"a", value, 5))], SIZE_MAX)
        assert len(request.body) < SIZE_MAX + 1_000
        (change,) = json.loads(request.body)["events"][0]["changes"]
        assert change["truncated"] and change["size"] == 5_000


def test_webhooks_themselves_are_not_delivered() -> None:
    secret = put(b"/system/webhooks/definitions/w", b"{}", 5)
    assert not list(changes_requests("w", 4, [batch(5, secret)], SIZE_MAX))
    (request,) = changes_requests("w", 4, [batch(5, secret, put(b"/a", b"", 5))], SIZE_MAX)
    (change,) = json.loads(request.body)["events"][0]["changes"]
    assert change["key"] == "/a"


def test_lost_changes_are_reported() -> None:
    body = json.loads(compacted_request("w", 9).body)
    assert body == {"type": "compacted", "webhook": "w", "revision": 9, "events": []}
