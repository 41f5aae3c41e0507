"""Arguments are checked before the first request."""

from __future__ import annotations

import sys

import pytest

from coordinator_client import InvalidArgument, http_transport
from tests.unit.client.services.grpc_channels.echoes import View


@pytest.mark.parametrize(("missing", "http2"), [("httpx", False), ("h2", True)])
def test_a_missing_package_is_named(
    monkeypatch: pytest.MonkeyPatch, missing: str, http2: bool
) -> None:
    monkeypatch.setitem(sys.modules, missing, None)
    with pytest.raises(ImportError, match=rf"needs {missing}: pip install"):
        http_transport(View(), http2=http2)


@pytest.mark.ci
def test_invalid_arguments_are_refused_at_once() -> None:
    for bad in ({"retries": -1}, {"retry_s": float("nan")}, {"host": 7}):
        with pytest.raises(InvalidArgument):
            http_transport(View(), **bad)  # type: ignore[arg-type]  # on purpose
