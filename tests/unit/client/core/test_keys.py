import copy

import pytest

from coordinator.settings.core import Limits
from coordinator.state import transaction
from coordinator_client import (
    Compacted,
    FutureRevision,
    InvalidArgument,
    LimitExceeded,
    PartlyDeleted,
    Put,
    Range,
    RangeResult,
    SessionNotFound,
    Unavailable,
    aio,
)
from coordinator_client._async.core import keys
from tests.unit.client.stage import Stage


async def test_put_get_delete(client: aio.Client) -> None:
    assert await client.get("/a") is None
    put = await client.put("/a", "1", prev=True)
    assert (put.key, put.prev) == (b"/a", None)
    again = await client.put("/a", b"2", prev=True)
    assert again.revision == put.revision + 1
    assert again.prev is not None and again.prev.text == "1"
    kv = await client.get("/a")
    assert kv is not None
    assert (kv.text, kv.version, kv.create_revision, kv.mod_revision) == (
        "2", 2, put.revision, again.revision,
    )  # fmt: skip
    deleted = await client.delete("/a", prev=True)
    assert (deleted.deleted, [old.text for old in deleted.prevs]) == (1, ["2"])
    assert await client.get("/a") is None
    past = await client.get("/a", revision=put.revision)
    assert past is not None and past.text == "1"


async def test_ranges(client: aio.Client) -> None:
    for name in "abcd":
        await client.put(f"/r/{name}", name)
    found = await client.range("/r/", prefix=True)
    assert [kv.text for kv in found.kvs] == list("abcd")
    assert (found.count, found.more) == (4, False)
    page = await client.range("/r/", prefix=True, limit=2, start_after="/r/a", keys_only=True)
    assert [(kv.name, kv.value) for kv in page.kvs] == [("/r/b", b""), ("/r/c", b"")]
    assert page.more
    span = await client.range("/r/b", range_end="/r/d", count_only=True)
    assert (span.kvs, span.count) == ((), 2)
    to_the_end = await client.range("/r/c", range_end=b"\0")
    assert len(to_the_end.kvs) == 2
    local = await client.range("/r/", prefix=True, local=True, min_revision=found.revision)
    assert local.kvs == found.kvs
    assert (await client.delete("/r/b", range_end="/r/d")).deleted == 2
    assert (await client.delete("/r/", prefix=True)).deleted == 2


async def test_all_pages_have_the_same_revision(client: aio.Client) -> None:
    for number in range(10):
        await client.put(f"/p/{number}")
    seen: list[str] = []
    async for kv in client.range_all("/p/", prefix=True, page_size=3):
        if not seen:
            await client.put("/p/95")
            await client.delete("/p/7")
        seen.append(kv.name)
    assert seen == [f"/p/{number}" for number in range(10)]


async def test_children(client: aio.Client) -> None:
    for key in ("/c", "/c/a", "/c/b/x", "/c/b/y", "/c/b", "/c/b-c", "/cd/e"):
        await client.put(key)
    assert await client.children("/c") == await client.children(b"/c/") == ("a", "b", "b-c")
    assert await client.children("/") == ("c", "cd")
    assert await client.children("/c/a") == ()


async def test_children_beyond_one_page(
    client: aio.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = tuple(sorted(f"{number}" for number in range(12)))
    for name in names:
        await client.put(f"/d/{name}/x")
        await client.put(f"/d/{name}")
    whole, sizes = client._page, []

    async def short(request, *arguments):
        limited = copy.deepcopy(request)
        limited.limit = 5
        page = await whole(limited, *arguments)
        sizes.append(len(page.kvs) + len(page.children))
        return page

    monkeypatch.setattr(client, "_page", short)
    assert await client.children("/d") == names
    assert len(sizes) == 5


async def test_different_children_have_different_names(client):
    names = (b"\xff", rb"\xff", "ä".encode())
    for name in names:
        await client.put(b"/odd/" + name, name)
    found = await client.children("/odd")
    assert found == (r"\xff", "ä", "\udcff")
    assert {name.encode(errors="surrogateescape") for name in found} == set(names)


@pytest.fixture
async def short_pages():
    """A client of a node whose replies contain only a few keys."""
    async with (
        Stage(Limits(range_reply_size_bytes_max=300)) as stage,
        aio.connect(stage.addresses) as client,
    ):
        yield client


async def test_a_range_of_many_keys(client: aio.Client) -> None:
    names = [f"/hundred/{number:03}" for number in range(100)]
    await client.txn().then(*(Put(name, name[-1]) for name in names)).commit()
    found = await client.range("/hundred/", prefix=True)
    assert (found.count, len(found.kvs), found.last) == (100, 100, names[-1].encode())
    assert [(kv.name, kv.text) for kv in found.kvs] == [(name, name[-1]) for name in names]
    (read,) = (await client.txn().then(Range("/hundred/", prefix=True)).commit()).responses
    assert isinstance(read, RangeResult) and read.kvs == found.kvs
    assert type(found.kvs) is tuple


@pytest.mark.ci
async def test_a_range_of_many_pages_is_complete(short_pages):
    client = short_pages
    names = [f"/many/{number:03}" for number in range(40)]
    for key in names:
        await client.put(key, "x" * 20)
    page, sizes = client._page, []

    async def counted(*arguments):
        found = await page(*arguments)
        sizes.append(len(found.kvs) + len(found.children))
        if len(sizes) == 1:
            await client.delete("/many/039")
        return found

    client._page = counted
    found = await client.range("/many/", prefix=True)
    assert [kv.name for kv in found.kvs] == names, "as of one revision"
    assert (found.count, found.more, found.last) == (40, False, b"/many/039")
    assert max(sizes) < 20
    some = await client.range("/many/", prefix=True, limit=30, start_after="/many/004")
    assert [kv.name for kv in some.kvs] == names[5:35]
    assert some.more and some.last == b"/many/034"
    grouped = await client.range("/", prefix=True, delimiter="3")
    assert (len(grouped.kvs), len(grouped.children)) == (27, 4)


@pytest.mark.ci
async def test_a_range_starts_again_if_its_revision_is_compacted(short_pages):
    client = short_pages
    for number in range(40):
        await client.put(f"/many/{number:03}", "x" * 20)
    page, compacted = client._page, []

    async def compacting(*arguments):
        found = await page(*arguments)
        if not compacted:
            compacted.append(found.revision)
            await client.compact((await client.put("/many/040")).revision)
        return found

    client._page = compacting
    assert len((await client.range("/many/", prefix=True)).kvs) == 41
    with pytest.raises(Compacted):
        await client.range("/many/", prefix=True, revision=compacted[0])


async def test_a_listing_has_no_truth_value(client, blocking):
    with pytest.raises(TypeError, match="read it in a loop"):
        bool(client.range_all("/none/", prefix=True))
    blocking.put("/a")
    listing = blocking.range_all("/", prefix=True)
    with pytest.raises(TypeError, match="read it in a loop"):
        bool(listing)
    assert next(listing).name == "/a"
    listing.close()
    assert list(listing) == []


@pytest.mark.ci
async def test_many_keys_are_deleted_in_parts(client, monkeypatch):
    monkeypatch.setattr(transaction, "VISITED_KEYS_MAX", 10)
    monkeypatch.setattr(keys, "PART_KEYS_MAX", 8)
    for number in range(30):
        await client.put(f"/del/{number:03}", str(number))
    await client.put("/del2")
    with pytest.raises(LimitExceeded, match="in_parts=True"):
        await client.delete("/del/", prefix=True)
    gone = []
    done = await client.delete("/del/", prefix=True, prev=True, in_parts=True, progress=gone.append)
    assert done.deleted == len(done.prevs) == 30
    assert done.prevs[-1].text == "29"
    assert gone == [8, 16, 24, 30]
    assert done.revision == (await client.range("/", prefix=True)).revision
    assert [kv.name for kv in (await client.range("/", prefix=True)).kvs] == ["/del2"]
    assert not await client.delete("/del/", prefix=True, in_parts=True)


async def test_a_failed_delete_in_parts_reports_its_progress(client, monkeypatch):
    monkeypatch.setattr(keys, "PART_KEYS_MAX", 8)
    for number in range(30):
        await client.put(f"/del/{number:03}")
    delete, parts = client._delete, []

    async def failing(*arguments):
        parts.append(arguments)
        if len(parts) == 3:
            raise Unavailable("no leader")
        return await delete(*arguments)

    client._delete = failing
    with pytest.raises(
        PartlyDeleted, match="16 keys were deleted, up to b'/del/015'; then: no l"
    ) as error:
        await client.delete("/del/", prefix=True, in_parts=True)
    assert error.value.deleted == 16
    assert isinstance(error.value.__cause__, Unavailable)
    assert (await client.delete("/del/", prefix=True, in_parts=True)).deleted == 14
    parts[:] = [1, 1]
    await client.put("/del/1")
    with pytest.raises(Unavailable):
        await client.delete("/del/", prefix=True, in_parts=True)


async def test_sequences(client: aio.Client) -> None:
    first = await client.put("/q/job-", "x", sequence=True)
    second = await client.put("/q/job-", "x", sequence=True)
    assert first.key < second.key
    assert first.key.startswith(b"/q/job-") and len(first.key) == len(b"/q/job-") + 10


async def test_history_can_be_compacted(client: aio.Client) -> None:
    old = (await client.put("/a", "1")).revision
    new = (await client.put("/a", "2")).revision
    await client.compact(new)
    with pytest.raises(Compacted) as caught:
        await client.get("/a", revision=old)
    assert caught.value.compacted_revision == new
    with pytest.raises(FutureRevision):
        await client.get("/a", revision=new + 1000)


async def test_refusals(client: aio.Client) -> None:
    with pytest.raises(SessionNotFound):
        await client.put("/a", session=99)
    with pytest.raises(InvalidArgument):
        await client.get("")
    with pytest.raises(InvalidArgument):
        await client.delete("/a", prefix=True, range_end="/b")
    with pytest.raises(InvalidArgument):
        await client.range("/a", limit=-1)
