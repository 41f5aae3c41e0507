"""Runs coordctl without a cluster, with a client that returns prepared results and records its calls."""

import json
from collections.abc import Callable, Iterator
from typing import Any, Self

import pytest
from click.testing import CliRunner, Result

from coordctl import key_hints, readable, service_names, sessions
from coordctl.commands import root
from coordctl.options import Options
from coordinator_client import Access, Permission, RangeResult
from coordinator_client._sync.core.own_rights import OwnRights
from coordinator_client.pb.registry_pb2 import RegistryListResponse
from coordinator_common import standard_streams
from tests.unit.cli.live import Live, running


class CannedClient:
    """Returns the prepared result of each method, or raises it if it is an exception."""

    def __init__(self) -> None:
        self.answers: dict[str, Any] = {"range_all": (), "range": RangeResult((), 0, False, 1)}
        self.calls: list[tuple[str, tuple[Any, ...], dict[str, Any]]] = []
        self.endpoints = ("here:1",)
        self.options: Options | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        pass

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def method(*arguments: Any, **options: Any) -> Any:
            self.calls.append((name, arguments, options))
            answer = self.answers[name]
            if isinstance(answer, Exception):
                raise answer
            return answer(*arguments, **options) if callable(answer) else answer

        return method


class Coordctl:
    """Runs commands against the canned client."""

    def __init__(self, client: CannedClient) -> None:
        self.client = client

    def run(self, *arguments: str, code: int = 0, stdin: bytes = b"") -> Result:
        done = CliRunner(catch_exceptions=False).invoke(root, arguments, input=stdin)
        assert done.exit_code == code, done.output
        return done

    def json(self, *arguments: str, code: int = 0) -> Any:
        return json.loads(self.run("-o", "json", *arguments, code=code).stdout)


@pytest.fixture
def coordctl(monkeypatch: pytest.MonkeyPatch) -> Coordctl:
    client = CannedClient()

    def connect(options: Options, *credentials: str) -> CannedClient:
        client.options = options
        return client

    monkeypatch.setattr(Options, "connect", connect)
    monkeypatch.setattr(service_names, "ask", lambda *_: RegistryListResponse())
    everything = OwnRights((Permission(Access.READ_WRITE, b"", b"\0"),))
    monkeypatch.setattr(readable, "own_rights", lambda _: everything)
    monkeypatch.setattr(key_hints, "own_rights", lambda *_: everything)
    monkeypatch.setattr(sessions, "lacks_root", lambda _: False)
    return Coordctl(client)


@pytest.fixture
def live() -> Iterator[Live]:
    with running() as cluster:
        yield cluster


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the commands print the hints that only a terminal gets."""
    monkeypatch.setattr(standard_streams, "errors_on_terminal", lambda: True)
