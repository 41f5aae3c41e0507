"""Provides two separate clusters that serve etcd's API, and a `Report` whose output tests can inspect."""

from collections.abc import AsyncIterator

import pytest

from coordinator.settings.core import Limits
from coordinator.tools.migration import etcd_store, transfer
from coordinator.tools.migration.report import Report
from tests.unit.gateways.etcd.conftest import Etcd, serving


@pytest.fixture
async def stores() -> AsyncIterator[tuple[Etcd, Etcd]]:
    """A source store and a target store. The target has low limits."""
    small = Limits(
        key_size_bytes_max=100, request_size_bytes_max=5000, etcd_reply_size_bytes_max=9000
    )
    async for source in serving(Limits()):
        async for target in serving(small):
            yield source, target


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(etcd_store, "PAGE_KEYS", 3)
    monkeypatch.setattr(etcd_store, "RETRY_S", 0.01)
    monkeypatch.setattr(transfer, "RETRY_S", 0)


class Lines(Report):
    """A report that collects its result lines, and replies to every question with `answer`."""

    def __init__(self, answer: bool = False) -> None:
        super().__init__()
        self.lines: list[str] = []
        self.answer = answer

    def result(self, line: str) -> None:
        self.lines.append(line)

    def confirms(self, question: str) -> bool:
        return self.answer
