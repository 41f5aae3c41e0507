"""Tests when HTTP requests are retried."""

import time
from email.utils import formatdate
from io import BytesIO
from typing import Any

import httpx
import pytest

from coordinator_client._services.http_retries import (
    PAUSE_S_MAX,
    Attempts,
    blames_instance,
    retry_after_s,
)

URL = "http://payments/"


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def attempts(
    method: str = "GET", *, retries: int = 3, retry_s: float = 10.0, **of: Any
) -> Attempts:
    return Attempts(httpx.Request(method, URL, **of), retries, retry_s, Clock())


@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS", "TRACE", "PUT", "DELETE"])
def test_idempotent_methods_are_retried(method: str) -> None:
    assert attempts(method).after_error(httpx.ReadError(""), others=True) == 0


@pytest.mark.parametrize("method", ["POST", "PATCH", "CONNECT", "BREW"])
def test_other_methods_are_only_retried_if_unsent_or_if_the_program_allows_it(method: str) -> None:
    assert attempts(method).after_error(httpx.ReadError(""), others=True) is None
    assert attempts(method).after_refusal(0, others=True) is None
    assert attempts(method).after_error(httpx.ConnectTimeout(""), others=True) == 0
    expected = attempts(method, extensions={"idempotent": True})
    assert expected.after_error(httpx.ReadError(""), others=True) == 0


@pytest.mark.parametrize(
    "body", [{"content": iter([b"x"])}, {"content": BytesIO(b"x")}, {"files": {"f": b"x"}}]
)
def test_a_body_that_is_not_in_memory_is_sent_once(body: dict[str, Any]) -> None:
    assert not attempts("PUT", **body).repeatable
    assert attempts("PUT", **body).after_error(httpx.ReadTimeout(""), others=True) is None
    assert attempts("PUT", **body).after_error(httpx.ConnectError(""), others=True) == 0


def test_errors_of_the_program_are_not_retried() -> None:
    for error in (httpx.LocalProtocolError(""), httpx.UnsupportedProtocol("")):
        assert attempts().after_error(error, others=True) is None
        assert not blames_instance(error)
    assert not blames_instance(httpx.PoolTimeout(""))


def test_sent_attempts_have_a_limit_and_unsent_ones_a_timeout() -> None:
    counted = attempts(retries=2)
    waits = [counted.after_error(httpx.ReadError(""), others=True) for _ in range(3)]
    assert waits == [0, 0, None]
    clock = Clock()
    timed = Attempts(httpx.Request("POST", URL), 0, 10.0, clock)
    waits = []
    while (wait_s := timed.after_error(httpx.ConnectError(""), others=False)) is not None:
        clock.now += wait_s
        waits.append(wait_s)
    assert 10.0 - PAUSE_S_MAX < clock.now < 10.0
    assert 0 < waits[0] < 0.1 < waits[-1] <= PAUSE_S_MAX


def test_pauses_never_exceed_the_remaining_time() -> None:
    assert attempts().after_refusal(3.0, others=False) == 3.0
    assert attempts().after_refusal(30.0, others=False) is None
    assert attempts().after_refusal(30.0, others=True) == 0


def test_retry_after_is_a_number_or_a_date() -> None:
    def of(value: str, status: int = 503) -> float | None:
        return retry_after_s(httpx.Response(status, headers={"Retry-After": value}))

    assert of("7") == 7
    soon = of(formatdate(time.time() + 100, usegmt=True))
    assert soon is not None
    assert 90 < soon <= 100
    assert of("Wed, 21 Oct 2015 07:28:00 GMT") == 0
    assert of("soon") is of("-1") is of("7", 429) is None


@pytest.mark.parametrize(
    "sleep_s_max", [PAUSE_S_MAX, 0.1], ids=["quiet view", "changes end each pause early"]
)
@pytest.mark.parametrize(
    ("timeout", "retry_s", "least_s", "most_s"),
    [
        (httpx.USE_CLIENT_DEFAULT, None, 9, 10),
        (0, None, 0, 0),
        (1, None, 2, 2),
        (httpx.Timeout(60, pool=1, connect=2), None, 3, 3),
        (httpx.Timeout(1, connect=None), None, 9, 10),
        (None, None, 9, 10),
        (60, None, 9, 10),
        (1, 30, 29, 30),
    ],
)
def test_the_timeouts_for_a_connection_limit_the_wait_unless_retry_s_is_given(
    timeout, retry_s, least_s, most_s, sleep_s_max
):
    with httpx.Client(transport=httpx.BaseTransport()) as client:
        clock, request = Clock(), client.build_request("GET", URL, timeout=timeout)
    tracked = Attempts(request, 3, retry_s, clock)
    while (pause_s := tracked.after_error(httpx.ConnectError(""), others=False)) is not None:
        clock.now += min(pause_s, sleep_s_max)
    assert least_s <= round(clock.now, 6) <= most_s


def test_a_short_timeout_spares_other_instances_and_retry_after():
    tracked = attempts(retry_s=None, extensions={"timeout": httpx.Timeout(0).as_dict()})
    assert tracked.after_refusal(5, others=False) == 5
    assert tracked.after_error(httpx.ConnectError(""), others=True) == 0
