"""Which packages a transport needs, loads and serves, and how its arguments are checked."""

import copy
import subprocess
import sys

import httpx
import httpx2
import pytest

from coordinator_client import InvalidArgument, aio, http_transport
from tests.unit.client.services.grpc_channels.echoes import AioView, View
from tests.unit.client.web import WebServer

PROGRAM = """
import sys, types
used, other, state, port = sys.argv[1:]
if state != "installed":
    sys.modules[other] = None if state == "missing" else types.ModuleType(other)
package = __import__(used)
from coordinator_client import Instance, http_transport

listed = (Instance("echo", "a", "127.0.0.1", int(port)),)
changes = lambda: (each for each in ())
view = types.SimpleNamespace(service="echo", instances=lambda: listed, changes=changes)
with package.Client(transport=http_transport(view)) as client:
    print(client.get("http://echo/").text, "grpc" in sys.modules, hasattr(sys.modules.get(other), "Client"))
"""


@pytest.mark.parametrize(("missing", "http2"), [("httpx", False), ("h2", True)])
def test_a_missing_package_is_named(
    monkeypatch: pytest.MonkeyPatch, missing: str, http2: bool
) -> None:
    for name in (missing,) if http2 else ("httpx", "httpx2"):
        monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(ImportError, match=rf"needs {missing}: pip install"):
        http_transport(View(), http2=http2)


@pytest.mark.ci
def test_invalid_arguments_are_refused_at_once() -> None:
    for bad in ({"retries": -1}, {"retry_s": float("nan")}, {"host": 7}):
        with pytest.raises(InvalidArgument):
            http_transport(View(), **bad)  # type: ignore[arg-type]  # on purpose


@pytest.mark.ci
@pytest.mark.parametrize(
    "case",
    [
        "httpx httpx2 missing",
        "httpx httpx2 installed",
        "httpx2 httpx missing",
        "httpx2 httpx without-transports",
    ],
)
def test_a_program_loads_only_its_own_package_and_no_grpcio(case: str) -> None:
    server = WebServer("a")
    try:
        command = [sys.executable, "-c", PROGRAM, *case.split(), str(server.port)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    finally:
        server.stop()
    assert done.stdout == "a False False\n", done.stderr


@pytest.mark.ci
async def test_one_transport_serves_both_packages() -> None:
    server = WebServer("a")
    transport = http_transport(View(server.instance()), retry_s=0)
    try:
        async with aio.http_transport(AioView()) as awaited:
            for package in (httpx, httpx2):
                assert isinstance(awaited, package.AsyncBaseTransport)
                assert isinstance(transport, package.BaseTransport)
                client = package.Client(transport=transport)
                assert isinstance(client.get("http://echo/"), package.Response)
                with pytest.raises(package.ConnectError) as raised:
                    client.get("http://other/")
                assert type(copy.deepcopy(raised.value)) is package.ConnectError
        transport.close()
        server.wait_open(0)
    finally:
        server.stop()
