import dataclasses

import pytest

from coordinator_client import (
    Cause,
    DeleteResult,
    Event,
    EventType,
    InstanceState,
    Key,
    KeyValue,
    PutResult,
    RangeResult,
    TxnResult,
)
from coordinator_client._transport import io_async, io_sync


def test_key_value_as_text() -> None:
    kv = KeyValue("/ä".encode(), "grün".encode(), 1, 2, 3)
    assert (kv.text, kv.name) == ("grün", "/ä")
    assert KeyValue(b"/\xff", b"", 1, 1, 1).name == r"/\xff"
    with pytest.raises(UnicodeDecodeError):
        _ = KeyValue(b"/a", b"\xff", 1, 1, 1).text


def test_values_can_not_be_changed() -> None:
    kv = KeyValue(b"/a", b"", 1, 1, 1)
    with pytest.raises(dataclasses.FrozenInstanceError):
        kv.version = 2  # type: ignore[misc]  # must fail


def test_a_key_value_is_also_a_dataclass() -> None:
    kv = KeyValue(b"/a", b"x", 1, 2, 3)
    assert dataclasses.replace(kv, session=4) == KeyValue(b"/a", b"x", 1, 2, 3, 4)
    of_range = dataclasses.asdict(RangeResult((kv,), 1, False, 2))
    assert of_range["kvs"] == (
        {
            "key": b"/a",
            "value": b"x",
            "create_revision": 1,
            "mod_revision": 2,
            "version": 3,
            "session": 0,
        },
    )


def test_an_event_names_its_key() -> None:
    kv = KeyValue(b"/a", b"", 1, 1, 1)
    assert Event(EventType.PUT, kv).is_put
    gone = Event(EventType.DELETE, kv, cause=Cause.SESSION_EXPIRED)
    assert (gone.key, gone.is_put) == (b"/a", False)


def test_results_are_true_if_the_operation_succeeded():
    kv = KeyValue(b"/a", b"", 1, 1, 1)
    assert TxnResult(True, 3)
    assert not TxnResult(False, 3, (kv,))
    assert DeleteResult(1, 3)
    assert not DeleteResult(0, 3)
    assert RangeResult((kv,), 1, False, 3)
    assert RangeResult((), 7, False, 3), "only counted"
    assert RangeResult((), 1, False, 3, (b"/a/",))
    assert not RangeResult((), 0, False, 3)
    assert PutResult(b"/a", 3), "a put that failed raises"
    assert Cause.DELETED
    assert not Cause.UNSPECIFIED


def test_ambiguous_results_have_no_truth_value():
    with pytest.raises(TypeError, match="`passing` or `healthy`"):
        bool(InstanceState())
    with pytest.raises(TypeError, match=r"when\(...\)"):
        bool(Key("/a").version)


@pytest.mark.parametrize("flag", [io_async.Flag, io_sync.Flag])
def test_a_flag_is_true_once_it_is_set(flag):
    lost = flag()
    assert not lost
    lost.set()
    assert lost
