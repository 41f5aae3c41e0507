"""Ranges of etcd's API, read in pages."""

import asyncio
import dataclasses
import random
from typing import Any

import pytest

from coordinator.api.encoded_keys import EncodedKeyCache
from coordinator.errors import RequestError
from coordinator.gateways.etcd import convert, ranges
from coordinator.gateways.etcd.errors import EtcdError
from coordinator.gateways.etcd.kv import KVService
from coordinator.gateways.etcd.pb import kv_pb2 as pb
from coordinator.state.model import KeyValue
from coordinator.state.results import RangeResult
from coordinator.work.steps import TimeSlicer
from tests.unit.gateways.etcd.conftest import Etcd

pytestmark = pytest.mark.ci


async def fill(etcd: Etcd) -> None:
    """Writes six keys with different versions and values; k1 is written last."""
    for number in range(6):
        await etcd.put(b"k%d" % number, b"%d" % (number % 3))
    for number in (4, 4, 2, 1):
        await etcd.put(b"k%d" % number, b"9")


def keys(response: pb.RangeResponse) -> list[bytes]:
    return [kv.key for kv in response.kvs]


@pytest.mark.parametrize("page", [1, 2, 1_000])
async def test_sorting_filters_and_limits(
    etcd: Etcd, page: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ranges, "PAGE_KEYS", page)
    monkeypatch.setattr(ranges, "RUN_KEYS", 2 * page)
    await fill(etcd)

    async def read(**fields: object) -> tuple[list[bytes], bool, int]:
        found = await etcd.range(b"k", b"l", **fields)
        return keys(found), found.more, found.count

    assert await read(limit=2) == ([b"k0", b"k1"], True, 6)
    assert await read(limit=6) == ([b"k0", b"k1", b"k2", b"k3", b"k4", b"k5"], False, 6)
    assert await read(sort_order="DESCEND", limit=2) == ([b"k5", b"k4"], True, 6)
    version = await read(sort_target="VERSION", sort_order="DESCEND", limit=3)
    assert version == ([b"k4", b"k1", b"k2"], True, 6)
    assert (await read(sort_target="MOD", sort_order="DESCEND", limit=1))[0] == [b"k1"]
    assert (await read(sort_target="VALUE", sort_order="ASCEND"))[0][:2] == [b"k0", b"k3"]
    # The count includes keys that the filters leave out.
    assert await read(min_mod_revision=9, max_mod_revision=10) == ([b"k2", b"k4"], False, 6)
    assert await read(max_create_revision=3) == ([b"k0", b"k1"], False, 6)
    assert await read(min_create_revision=4, limit=2) == ([b"k2", b"k3"], True, 6)
    assert await read(count_only=True) == ([], False, 6)
    found = await etcd.range(b"k", b"l", keys_only=True, sort_target="VALUE", sort_order="DESCEND")
    assert keys(found)[0] == b"k1" and not any(kv.value for kv in found.kvs)


async def test_a_range_is_of_one_revision_despite_writes(
    etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ranges, "PAGE_KEYS", 1)
    await fill(etcd)
    reading = asyncio.create_task(etcd.range(b"k", b"l"))
    writing = asyncio.create_task(etcd.put(b"k5", b"late"))
    found, written = await asyncio.gather(reading, writing)
    assert found.count == 6
    late = found.header.revision >= written.header.revision
    assert found.kvs[-1].value == (b"late" if late else b"2")


async def test_large_keys_are_encoded_in_small_parts(etcd: Etcd) -> None:
    # Other calls wait while a part is encoded.
    kvs = tuple(KeyValue(b"k%d" % number, b"x" * 100_000, 2, 2, 1, 0) for number in range(9))
    parts = await ranges.encode(RangeResult(kvs), TimeSlicer(""))
    assert max(map(len, parts)) < ranges.PAGE_SIZE_BYTES + 100_100
    assert keys(pb.RangeResponse.FromString(b"".join(parts))) == [kv.key for kv in kvs]


async def stream(etcd: Etcd, **fields: Any) -> Any:
    """Sends a request for a range in parts."""
    call = etcd.stream("etcdserverpb.KV/RangeStream", pb.RangeStreamResponse)
    await call.write(pb.RangeRequest(**fields))
    await call.done_writing()
    return call


@pytest.mark.parametrize("page", [1, 2, 3, 1_000])
async def test_the_parts_of_a_stream_are_those_of_a_range(
    etcd: Etcd, page: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    await fill(etcd)
    requests = [
        {"key": b"k", "range_end": b"l", **more}
        for more in (
            {},
            {"limit": 3},
            {"limit": 6},
            {"limit": 9, "keys_only": True},
            {"count_only": True, "limit": 1},
            {"revision": 4},
            {"serializable": True},
            {"sort_order": "ASCEND"},
        )
    ]
    for request in (*requests, {"key": b"k3"}, {"key": b"none"}):
        monkeypatch.setattr(ranges, "PAGE_KEYS", page)
        parts = [part.range_response async for part in await stream(etcd, **request)]
        merged = pb.RangeResponse()
        for part in parts:
            merged.MergeFrom(part)
        assert merged == await etcd.range(**request), request
        assert len(parts) == max(-(-len(merged.kvs) // page), 1)
        assert not any(part.HasField("header") or part.count for part in parts[:-1])


@pytest.mark.parametrize("compacted", [False, True])
async def test_all_parts_of_a_stream_show_one_revision(
    etcd: Etcd, compacted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ranges, "PAGE_KEYS", 2)
    await fill(etcd)
    request = pb.RangeRequest(key=b"k", range_end=b"l")
    parts = aiter(ranges.stream(etcd.node, convert.range_query(request)))
    (first, _) = await anext(parts)
    written = (await etcd.put(b"k5", b"later")).header.revision
    await etcd.put(b"k9")
    if compacted:
        await etcd.kv("Compact", pb.CompactionRequest(revision=written + 1))
        with pytest.raises(EtcdError, match="has been compacted"):
            await anext(parts)
        return
    later = [part async for part in parts]
    kvs = [*first.kvs, *(kv for part, _ in later for kv in part.kvs)]
    assert [(kv.key, kv.value) for kv in kvs[4:]] == [(b"k4", b"9"), (b"k5", b"2")]
    assert [revision for _, revision in later] == [None, written - 1]


async def test_streams_that_are_refused(etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refused(**fields: Any) -> tuple[str, str]:
        return await etcd.refused((await stream(etcd, key=b"k", **fields)).read())

    await fill(etcd)
    unsorted = ("UNIMPLEMENTED", "RangeStream does not support custom sort orders")
    assert await refused(sort_order="DESCEND") == unsorted
    assert await refused(sort_target="MOD", sort_order="ASCEND") == unsorted
    unfiltered = ("UNIMPLEMENTED", "RangeStream does not support revision filters")
    assert await refused(min_mod_revision=2) == unfiltered
    future = "etcdserver: mvcc: required revision is a future revision"
    assert await refused(revision=99) == ("OUT_OF_RANGE", future)
    await etcd.kv("Compact", pb.CompactionRequest(revision=5))
    compacted = "etcdserver: mvcc: required revision has been compacted"
    assert await refused(revision=4) == ("OUT_OF_RANGE", compacted)


async def test_a_stream_ends_if_its_client_does_not_read(
    etcd: Etcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Stalled:
        peer = "10.0.0.1"
        deadline = None

        async def receive(self) -> pb.RangeRequest:
            return pb.RangeRequest(key=b"k", range_end=b"l")

        async def send(self, _: Any) -> None:
            await asyncio.Event().wait()

    await fill(etcd)
    timing = dataclasses.replace(etcd.node.timing, client_stall_ms=10)
    monkeypatch.setattr(etcd.node, "timing", timing)
    with pytest.raises(RequestError, match="the client took no piece of the range"):
        await KVService(etcd.node, etcd.gateway.whole_ranges, EncodedKeyCache(0)).range_stream(
            Stalled()
        )


async def fill_beyond_a_reply(etcd: Etcd) -> list[bytes]:
    names = [b"a%02d" % number for number in range(100)]
    for name in names:
        await etcd.put(name, name * 3_000)
    return names


async def test_a_page_that_is_too_large_ends_early(small_etcd: Etcd) -> None:
    names = await fill_beyond_a_reply(small_etcd)
    pages = [await small_etcd.range(b"a", b"b", limit=10_000)]
    await small_etcd.put(b"a99+")
    while pages[-1].more:
        start, revision = keys(pages[-1])[-1] + b"\0", pages[0].header.revision
        pages.append(await small_etcd.range(start, b"b", limit=10_000, revision=revision))
    assert [(len(page.kvs), page.count) for page in pages] == [(44, 100), (44, 56), (12, 12)]
    assert [key for page in pages for key in keys(page)] == names


async def test_only_the_returned_keys_count_for_the_size_of_a_reply(small_etcd: Etcd) -> None:
    names = await fill_beyond_a_reply(small_etcd)
    newest = {"sort_target": "MOD", "sort_order": "DESCEND"}
    last = await small_etcd.range(b"a", b"b", limit=1, **newest)
    assert (keys(last), last.more, last.count) == ([b"a99"], True, 100)
    page = await small_etcd.range(b"a", b"b", limit=90, **newest)
    assert (keys(page), page.more) == (names[:-45:-1], True)
    assert keys(await small_etcd.range(b"a", b"b", limit=2, min_mod_revision=3)) == names[1:3]
    assert keys(await small_etcd.range(b"a", b"b", keys_only=True, **newest)) == names[::-1]
    code, text = await small_etcd.refused(small_etcd.range(b"a", b"b", **newest))
    assert code == "RESOURCE_EXHAUSTED" and "etcd_reply_size_bytes_max" in text


async def test_cached_encodings_equal_fresh_ones_amid_random_changes():
    chance, cache, kvs = random.Random(1), EncodedKeyCache(20_000, ranges.encode_keys), {}
    for revision in range(1, 400):
        key = b"%03d" % chance.randrange(300)
        kvs[key] = KeyValue(key, b"%d" % revision, 1, revision, 1, 0)
        kvs.pop(b"%03d" % chance.randrange(900), None)
        found = tuple(kvs[key] for key in sorted(kvs))[chance.choice((0, 0, 5)) :]
        parts = await ranges.encode(RangeResult(found), TimeSlicer(""), cache)
        assert b"".join(parts) == ranges.encode_keys(found)
