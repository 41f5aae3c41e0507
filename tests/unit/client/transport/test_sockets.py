import socket
import ssl
import time

import pytest

from coordinator_client._transport import sockets
from coordinator_client._transport.sockets import (
    NotConnected,
    connect,
    not_connected,
    peer_of,
    reason_of,
)
from coordinator_common import dialing
from coordinator_common.unreached import Obstacle
from tests.support.loopback import resolve_to


def listening(host: str = "127.0.0.1") -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, 0), family=family)


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "[::1]"])
def test_connecting(host: str) -> None:
    with (
        listening("::1" if host == "[::1]" else "127.0.0.1") as server,
        connect(f"{host}:{server.getsockname()[1]}", {}) as connected,
    ):
        assert connected.getpeername()[1] == server.getsockname()[1]
        assert not connected.getblocking()


def test_refused_connections() -> None:
    with listening() as server:
        port = server.getsockname()[1]
    with pytest.raises(NotConnected) as raised:
        connect(f"127.0.0.1:{port}", {})
    failure = raised.value.failure
    assert failure.surely_not_applied
    assert failure.message == f"can't connect to 127.0.0.1:{port}: Connection refused"


def full() -> tuple[socket.socket, list[socket.socket]]:
    """A socket whose accept queue is full, so the system does not answer new connections."""
    server = socket.socket()
    server.bind(("127.0.0.1", 0))
    server.listen(0)
    waiting = []
    for _ in range(8):
        client = socket.socket()
        client.setblocking(False)
        client.connect_ex(server.getsockname())
        waiting.append(client)
    return server, waiting


def test_an_address_that_does_not_answer() -> None:
    server, waiting = full()
    with pytest.raises(NotConnected, match="timed out"):
        connect(f"127.0.0.1:{server.getsockname()[1]}", {}, 0.1)
    for each in (server, *waiting):
        each.close()


def test_the_next_address_is_tried_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    """The next address is tried before the attempt on the first address has timed out."""
    assert dialing.NEXT_ADDRESS_S < sockets.CONNECT_TIMEOUT_S
    silent, waiting = full()
    with listening() as server:
        resolve_to(monkeypatch, silent.getsockname(), server.getsockname())
        began_s = time.monotonic()
        with connect("name:1", {}, 30.0) as connected:
            assert connected.getpeername() == server.getsockname()
        assert time.monotonic() - began_s < 30.0
    for each in (silent, *waiting):
        each.close()


def test_an_address_that_failed_is_tried_last(monkeypatch: pytest.MonkeyPatch) -> None:
    with listening() as first, listening() as second:
        names = [each.getsockname() for each in (first, second)]
        resolve_to(monkeypatch, *names)
        for failed_at, chosen in (
            ({}, 0),
            ({names[0]: 1.0}, 1),
            ({names[0]: 1.0, names[1]: 2.0}, 0),
        ):
            with connect("name:1", failed_at) as connected:
                assert peer_of(connected) == names[chosen]


def distrusted(code: int, message: str) -> ssl.SSLCertVerificationError:
    error = ssl.SSLCertVerificationError()
    error.verify_code, error.verify_message = code, message
    return error


@pytest.mark.parametrize(
    ("error", "expected", "distrust", "unclear"),
    [
        (
            distrusted(10, "certificate has expired"),
            "can't be trusted: certificate has",
            True,
            False,
        ),
        (distrusted(62, "Hostname mismatch, …"), "its certificate has other names", True, False),
        (distrusted(64, "IP address mismatch, …"), "its certificate has other names", True, False),
        (ssl.SSLError(1, "[SSL: WRONG_VERSION_NUMBER] wrong"), "does not speak TLS", False, True),
        (ssl.SSLError(1, "alert"), "it closed the connection at once", False, True),
        (ConnectionResetError(104, "x"), "it closed the connection at once", False, True),
        (None, "it closed the connection at once", False, True),
        (TimeoutError(), "the attempt timed out", False, False),
        (OSError(113, "x"), "No route to host", False, False),
    ],
)
def test_a_failure_to_connect_has_a_reason_and_an_obstacle(
    error: Exception | None, expected: str, distrust: bool, unclear: bool
) -> None:
    failure = not_connected("127.0.0.1:1", reason_of(error).before).failure
    assert failure.message.startswith("can't connect to 127.0.0.1:1: ")
    assert expected in failure.message and failure.surely_not_applied
    assert (failure.obstacle is Obstacle.UNTRUSTED) == distrust
    assert (failure.obstacle is Obstacle.CUT_OFF) == unclear
