"""Tests of the default gRPC server run on uvloop, as nodes do, unless they choose a clock."""

import asyncio
from collections.abc import Callable, Mapping

import pytest
import uvloop

from coordinator.net.grpc.front import connection


@pytest.fixture(autouse=True)
def input_may_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets input wait long. uvloop uses the real clock, so a pause of the process could otherwise cause refusals."""
    monkeypatch.setattr(connection, "INPUT_WAIT_S_MAX", 600.0)


def pytest_asyncio_loop_factories(
    item: pytest.Item,
) -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]] | None:
    if item.get_closest_marker("idle_clock") or item.get_closest_marker("virtual_clock"):
        return None
    return {"uvloop": uvloop.new_event_loop}
