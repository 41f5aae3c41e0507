"""Declarations of checks: errors name the field, and valid ones become the documented JSON."""

import math
from collections.abc import Callable
from typing import Any

import pytest

from coordinator_client import (
    Check,
    CheckResult,
    GrpcCheck,
    HttpCheck,
    InvalidArgument,
    KeyValue,
    TcpCheck,
    TtlCheck,
)
from coordinator_client._services.checks import definitions_of
from coordinator_client._services.instances import result_json
from coordinator_common.services.service_reader import parse_result


def test_checks_become_the_json_of_the_specification() -> None:
    checks: dict[str, Check] = {
        "plain": HttpCheck("/health"),
        "full": HttpCheck(
            "https://a.example:8443/x",
            method="HEAD",
            headers={"Host": "b.example"},
            status="200-204,301",
            body_contains="ok",
            tls_verify=False,
            interval_s=1.5,
            timeout_s=0.25,
            failures_before_critical=3,
            successes_before_passing=2,
            initial="passing",
            deregister_critical_after_s=60,
        ),
        "tcp": TcpCheck(port=81),
        "grpc": GrpcCheck(service="pay.v1", host="::1", tls=True),
        "ttl": TtlCheck(30),
    }
    paced = {"interval_ms": 10_000, "timeout_ms": 2000}
    assert definitions_of(checks) == {
        "plain": {"kind": "http", "url": "/health"} | paced,
        "full": {
            "kind": "http",
            "url": "https://a.example:8443/x",
            "method": "HEAD",
            "headers": {"Host": "b.example"},
            "status": "200-204,301",
            "body_contains": "ok",
            "tls_verify": False,
            "interval_ms": 1500,
            "timeout_ms": 250,
            "failures_before_critical": 3,
            "successes_before_passing": 2,
            "initial": "passing",
            "deregister_critical_after_ms": 60_000,
        },
        "tcp": {"kind": "tcp", "port": 81} | paced,
        "grpc": {"kind": "grpc", "service": "pay.v1", "host": "::1", "tls": True} | paced,
        "ttl": {"kind": "ttl", "ttl_ms": 30_000},
    }


WRONG: list[tuple[Callable[..., Any], dict[str, Any], str]] = [
    *(
        (TcpCheck, {name: value}, name)
        for name, value in (
            ("interval_s", 0), ("interval_s", 0.01), ("interval_s", math.nan), ("interval_s", "1"), ("interval_s", 1e6),
            ("timeout_s", 0), ("timeout_s", 61), ("timeout_s", None), ("failures_before_critical", 0),
            ("failures_before_critical", 1.5), ("successes_before_passing", 101), ("initial", "draining"),
            ("initial", []), ("deregister_critical_after_s", 0), ("deregister_critical_after_s", True),
            ("host", ""), ("host", "[::1]"), ("host", 3), ("port", 0), ("port", 65_536), ("port", "80"),
        )
    ),
    *(
        (HttpCheck, {name: value}, name)
        for name, value in (
            ("url", ""), ("url", "health"), ("url", "ftp://a/"), ("url", "/a b"), ("url", "/" * 16_385), ("url", 3),
            ("url", "http://"), ("url", "http://a:0/"), ("url", "http://u:p@a/"), ("url", "http://ä/"), ("url", "http://[::1/"),
            ("headers", {"Content-Length": "1"}), ("method", "DELETE"), ("method", "get"), ("headers", {"a b": "x"}),
            ("headers", {"a": "x\r\ny: z"}), ("headers", {"a": "x" * 16_385}), ("headers", [("a", "b")]),
            ("headers", {"a": 3}), ("headers", {f"h{n}": "" for n in range(33)}), ("status", "2xx"), ("status", 200),
            ("status", "299-200"),
            ("status", "200,"), ("status", "600"), ("body_contains", "x" * 2000), ("body_contains", b"x"),
            ("tls_verify", "yes"), ("url", None), ("body_contains", "\ud800"),
        )
    ),
    *(
        (GrpcCheck, {name: value}, name)
        for name, value in (("service", 3), ("service", "x" * 2000), ("port", -1), ("tls", "no"))
    ),
    *((TtlCheck, {"ttl_s": value}, "ttl_s") for value in (0, 0.1, -1, math.inf, "3", None, 1e6)),
]  # fmt: skip


@pytest.mark.parametrize(("kind", "wrong", "name"), WRONG, ids=str)
def test_errors_name_the_invalid_field(
    kind: Callable[..., Any], wrong: dict[str, Any], name: str
) -> None:
    with pytest.raises(InvalidArgument, match=rf"^{name}\b"):
        kind(**wrong)


@pytest.mark.parametrize("wrong", [[], "x", {"a": {"kind": "tcp"}}, {"a": None}, {"a": Check()}])
def test_invalid_checks_are_refused(wrong: Any) -> None:
    with pytest.raises(InvalidArgument, match="check"):
        definitions_of(wrong)


def read(value: bytes) -> CheckResult:
    state = parse_result(KeyValue(b"k", value, 1, 1, 1)).state
    return CheckResult(state.status, state.note)


def test_results_round_trip() -> None:
    for result in (CheckResult("passing"), CheckResult("critical", "kaputt, völlig")):
        assert read(result_json(result)) == result
    for odd in (b"", b"[]", b'{"state": "starting"}', b'{"state": []}', b"[" * 100_000):
        assert read(odd).status == "critical"
    for wrong in (
        CheckResult("starting"),
        CheckResult("passing", "x" * 5000),
        CheckResult("passing", "\ud800"),
    ):
        with pytest.raises(InvalidArgument):
            result_json(wrong)
