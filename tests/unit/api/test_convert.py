"""Requests of the native API are converted to commands."""

import pytest

from coordinator.api.convert import Converter
from coordinator.errors import RequestError
from coordinator.settings.core import Limits
from coordinator.state.commands import Put, Range, Selector, Txn, writes
from coordinator_client.pb.common_pb2 import Selector as PbSelector

convert = Converter(Limits())


def test_selectors() -> None:
    assert convert.selector("s", PbSelector(key=b"a")) == Selector(b"a")
    assert convert.selector("s", PbSelector(key=b"a", prefix=True)) == Selector(b"a", b"b")
    assert convert.selector("s", PbSelector(prefix=True)) == Selector(b"", b"")
    assert convert.selector("s", PbSelector(key=b"a", range_end=b"c")) == Selector(b"a", b"c")
    assert convert.selector("s", PbSelector(key=b"a", range_end=b"\0")) == Selector(b"a", b"")
    with pytest.raises(RequestError):
        convert.selector("s", PbSelector())


def test_read_only_transactions_are_recognised() -> None:
    read, write = Range(Selector(b"a")), Put(b"a", b"")
    assert not writes(Txn((), (read,), (Txn((), (read,)),)))
    assert writes(Txn((), (read,), (Txn((), (), (write,)),)))
