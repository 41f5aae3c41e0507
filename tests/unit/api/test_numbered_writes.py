"""Numbered writes beyond their session's window are refused before they reach the log, if that is safe."""

import asyncio

import grpc
import pytest

from coordinator_client.pb import common_pb2, kv_pb2, session_pb2
from tests.support.waiting import until
from tests.unit.api.conftest import Api, error_of

RESULTS_MAX = 1024


def number(sequence: int, below: int = 0, session: int = 5) -> common_pb2.RequestId:
    return common_pb2.RequestId(session=session, sequence=sequence, acknowledged_below=below)


async def put(api: Api, request: common_pb2.RequestId, **more: object) -> kv_pb2.PutResponse:
    message = kv_pb2.PutRequest(key=b"/n", request=request, **more)  # type: ignore[arg-type]  # fields of the message
    response = await api.call("KV/Put", message, kv_pb2.PutResponse)
    assert isinstance(response, kv_pb2.PutResponse)
    return response


async def open_session(api: Api) -> None:
    request = session_pb2.SessionOpenRequest(ttl_ms=60_000, id=5)
    await api.call("Session/Open", request, session_pb2.SessionOpenResponse)


async def refused(coroutine: object) -> tuple[grpc.StatusCode, str, dict[str, str]]:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await coroutine  # type: ignore[misc]  # a coroutine of any type
    return error_of(caught.value)


@pytest.mark.ci
async def test_writes_beyond_the_window_take_no_log_entry(api: Api) -> None:
    await open_session(api)
    for sequence in range(1, RESULTS_MAX + 1):
        await put(api, number(sequence))
    entries = len(api.bus.log)
    beyond = number(RESULTS_MAX + 1)
    exhausted = (grpc.StatusCode.RESOURCE_EXHAUSTED, "REQUEST_WINDOW", {"applied": "no"})
    assert await refused(put(api, beyond)) == exhausted
    compact = kv_pb2.CompactRequest(revision=2, request=beyond)
    assert await refused(api.call("KV/Compact", compact, kv_pb2.CompactResponse)) == exhausted
    close = session_pb2.SessionCloseRequest(id=9, request=beyond)
    assert (
        await refused(api.call("Session/Close", close, session_pb2.SessionCloseResponse))
        == exhausted
    )
    assert len(api.bus.log) == entries
    # Writes are accepted if they acknowledge earlier writes, or if their result is already stored.
    kept = await put(api, number(RESULTS_MAX))
    assert kept.header.revision == RESULTS_MAX + 1
    await put(api, number(RESULTS_MAX + 1, below=2))
    assert len(api.bus.log) == entries + 2


@pytest.mark.ci
async def test_the_size_of_results_counts_too(api: Api) -> None:
    await open_session(api)
    value = b"x" * (1 << 20)
    for sequence in range(1, 6):
        await put(api, number(sequence), value=value, prev_kv=True)
    entries = len(api.bus.log)
    assert (await refused(put(api, number(6))))[1] == "REQUEST_WINDOW"
    assert len(api.bus.log) == entries
    await put(api, number(6, below=6))


async def test_the_log_decides_about_a_session_that_the_member_does_not_know(api: Api) -> None:
    """A lagging member must not report an existing session as missing."""
    bus = api.bus
    member = api.node.member.id
    bus.behind.add(member)
    open_here = session_pb2.SessionOpenRequest(ttl_ms=60_000, id=5)
    opening = api.call("Session/Open", open_here, session_pb2.SessionOpenResponse)
    opened = asyncio.create_task(opening)
    await until(lambda: bus.nodes[0].state.session(5) is not None)
    assert api.node.state.session(5) is None
    writing = asyncio.create_task(put(api, number(1)))
    await until(lambda: bus.nodes[0].state.key_count != 0)
    bus.behind.discard(member)
    bus.apply(bus.members[member - 1])
    await opened
    assert (await writing).header.revision == 2


async def test_the_end_of_the_session_has_its_own_error(api: Api) -> None:
    code, reason, details = await refused(put(api, number(1, session=77)))
    assert (code, reason) == (grpc.StatusCode.UNKNOWN, "OUTCOME_UNKNOWN")
    assert details == {"session": "77"}
