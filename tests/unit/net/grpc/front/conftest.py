"""Tests of the default gRPC server run on the same event loop as nodes, unless they choose a clock."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

import pytest
import uvloop


def pytest_asyncio_loop_factories(
    item: pytest.Item,
) -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]] | None:
    if item.get_closest_marker("idle_clock") or item.get_closest_marker("virtual_clock"):
        return None
    return {"uvloop": uvloop.new_event_loop}
