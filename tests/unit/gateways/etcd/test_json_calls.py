"""Messages are converted from and to JSON."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.errors import RequestError, Status
from coordinator.gateways.etcd.json_calls import (
    InvalidJson,
    ObjectSplitter,
    ObjectTooLarge,
    failure,
    read_message,
    to_json,
)
from coordinator.gateways.etcd.pb import kv_pb2, mvcc_pb2, watch_pb2
from coordinator.net.http.statuses import HTTP_STATUS
from coordinator.net.protobuf import PartlyEncoded


def test_json_of_messages() -> None:
    text = (
        b'{"key": "Zm9v", "rangeEnd": "AA==", "sort_order": "DESCEND", "limit": "3", "other": {}}'
    )
    assert read_message(text, kv_pb2.RangeRequest) == kv_pb2.RangeRequest(
        key=b"foo", range_end=b"\0", sort_order="DESCEND", limit=3
    )
    header = mvcc_pb2.ResponseHeader(revision=1 << 60)
    assert to_json(kv_pb2.PutResponse(header=header), kv_pb2.PutResponse) == {
        "header": {"revision": str(1 << 60)}
    }
    event = mvcc_pb2.Event(kv=mvcc_pb2.KeyValue(key=b"foo", mod_revision=2))
    events = watch_pb2.WatchEvents(events=[event]).SerializeToString()
    notice = PartlyEncoded(watch_pb2.WatchResponse(watch_id=1), [events])
    assert to_json(notice, watch_pb2.WatchResponse) == {
        "watch_id": "1",
        "events": [{"kv": {"key": "Zm9v", "mod_revision": "2"}}],
    }


@pytest.mark.parametrize(
    "text",
    [
        b"nonsense",
        b"[]",
        b'{"key": 5}',
        b'{"key": "%"}',
        b'{"limit": "many"}',
        b'{"key"',
        b"\xff",
        b'{"key": ' + b"[" * 5_000,
    ],
)
def test_invalid_json_is_refused(text: bytes) -> None:
    with pytest.raises(RequestError) as caught:
        read_message(text, kv_pb2.RangeRequest)
    assert caught.value.status is Status.INVALID_ARGUMENT


@pytest.mark.parametrize("text", [b"", b" \r\n", b"null", b"{}"])
def test_an_empty_body_is_an_empty_message(text: bytes) -> None:
    assert read_message(text, kv_pb2.RangeRequest) == kv_pb2.RangeRequest()


def test_bytes_in_nested_messages_are_checked() -> None:
    text = b'{"success": [{"requestPut": {"key": "Zm9v"}}, {"request_put": {"key": "?"}}]}'
    with pytest.raises(RequestError, match="key: illegal base64 data"):
        read_message(text, kv_pb2.TxnRequest)


def test_too_many_values_are_not_parsed(monkeypatch: pytest.MonkeyPatch) -> None:
    fields = dict.fromkeys(kv_pb2.RangeRequest.DESCRIPTOR.fields_by_name)
    largest = json.dumps({"success": [{"request_range": fields}] * 128}).encode()
    assert len(read_message(largest, kv_pb2.TxnRequest, 128).success) == 128
    monkeypatch.setattr(json, "loads", None)
    text = b'{"compare":[' + b"{}," * 100_000 + b"{}]}"
    with pytest.raises(RequestError, match="too many operations"):
        read_message(text, kv_pb2.TxnRequest, 128)
    with pytest.raises(RequestError, match="more than 256 values"):
        read_message(text, kv_pb2.RangeRequest)
    with pytest.raises(ObjectTooLarge, match="more than 256 values"):
        list(ObjectSplitter(1 << 20).feed(text))


def test_every_status_has_an_http_status() -> None:
    assert set(HTTP_STATUS) == set(Status) - {Status.OK}
    # The current mapping of grpc-gateway; Python's HTTPStatus does not contain 499.
    assert HTTP_STATUS[Status.FAILED_PRECONDITION] == 400 and HTTP_STATUS[Status.CANCELLED] == 499
    answer = failure(RequestError(Status.NOT_FOUND, "ETCD", "not there"))
    assert answer.status == 404 and answer.text is not None
    assert json.loads(answer.text) == {"error": "not there", "message": "not there", "code": 5}


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=8,
)


@pytest.mark.ci
@given(
    st.lists(st.dictionaries(st.text(), VALUES), max_size=4),
    st.sampled_from(["", " ", "\n", "\r\n\t "]),
    st.integers(1, 9),
)
def test_objects_are_found_in_any_chunks(
    objects: list[dict[str, Any]], between: str, size: int
) -> None:
    body = between.join(json.dumps(each, ensure_ascii=False) for each in objects).encode()
    found = ObjectSplitter(1 << 20)
    read = [
        json.loads(text)
        for start in range(0, len(body), size)
        for text in found.feed(body[start : start + size])
    ]
    found.end()
    assert read == objects


@given(st.binary(max_size=60))
def test_any_bytes_are_objects_or_refused(body: bytes) -> None:
    found = ObjectSplitter(1_000)
    try:
        for text in found.feed(body):
            assert text.startswith(b"{") and text.endswith(b"}")
        found.end()
    except InvalidJson:
        pass


def test_invalid_streams_are_refused() -> None:
    with pytest.raises(InvalidJson):
        list(ObjectSplitter(100).feed(b" nonsense"))
    with pytest.raises(ObjectTooLarge):
        list(ObjectSplitter(100).feed(b'{"a": "' + b"x" * 100))
    half = ObjectSplitter(100)
    assert list(half.feed(b'{"a": "}')) == []
    with pytest.raises(InvalidJson, match="ends within"):
        half.end()
