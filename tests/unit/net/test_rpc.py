"""Tests the errors of RPC handlers, and RPC methods whose handler is split into two parts."""

import asyncio
from typing import Any, cast

import pytest

from coordinator.errors import Status, invalid, too_large
from coordinator.net.rpc import Call, Message, SplitMethod, deadline_of
from coordinator.settings.core import Timing
from coordinator_client.pb import kv_pb2


class Fixed:
    def __init__(self, deadline: float | None) -> None:
        self.deadline = deadline


async def test_a_call_without_deadline_gets_the_default() -> None:
    now = asyncio.get_running_loop().time()
    assert (
        deadline_of(cast(Call, Fixed(None)), Timing(request_timeout_ms_default=5_000)) >= now + 5.0
    )
    assert (
        now + 0.8
        < deadline_of(cast(Call, Fixed(now + 1)), Timing(request_timeout_ms_default=5_000))
        < now + 1
    )
    distant = deadline_of(cast(Call, Fixed(now + 100)), Timing(request_timeout_ms_default=5_000))
    assert distant - now == pytest.approx(99.9)


def test_errors_name_the_field_and_the_limit() -> None:
    error = invalid("key", "is empty")
    assert error.status is Status.INVALID_ARGUMENT
    assert error.details == {"field": "key"} and error.message == "key: is empty"
    error = too_large("size", 3, 2)
    assert error.status is Status.RESOURCE_EXHAUSTED
    assert error.details == {"limit": "2", "applied": "no"}


CALL: Any = object()


async def begin(call: object, request: bytes) -> bytes:
    assert call is CALL
    return request + b"!"


def reply(key: bytes) -> Message:
    return kv_pb2.PutResponse(key=key)


async def late_reply(key: bytes) -> Message:
    return reply(key)


@pytest.mark.parametrize("finish", [reply, late_reply])
async def test_a_split_method_can_be_called_as_a_whole(finish: Any) -> None:
    assert await SplitMethod(begin, finish)(CALL, b"/a") == kv_pb2.PutResponse(key=b"/a!")


async def test_errors_of_both_parts_are_raised() -> None:
    with pytest.raises(TypeError):
        await SplitMethod(begin, reply)(CALL, 7)
    with pytest.raises(ZeroDivisionError):
        await SplitMethod(begin, lambda _: 1 / 0)(CALL, b"/a")  # type: ignore[arg-type, return-value]  # it never returns


async def test_the_end_of_a_call_is_reported_once_and_its_error_can_be_replaced() -> None:
    ends: list[BaseException | None] = []

    def ended(error: BaseException | None) -> BaseException | None:
        ends.append(error)
        return None if error is None else LookupError("in other words")

    assert await SplitMethod(begin, reply, ended)(CALL, b"/a") == kv_pb2.PutResponse(key=b"/a!")
    assert ends == [None]
    with pytest.raises(LookupError, match="in other words"):
        await SplitMethod(begin, reply, ended)(CALL, 7)
    assert len(ends) == 2 and isinstance(ends[1], TypeError)
