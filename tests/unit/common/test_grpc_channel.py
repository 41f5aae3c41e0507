from __future__ import annotations

import socket

import pytest

from coordinator_common.grpc_channel import open_channel


@pytest.mark.parametrize(
    ("options", "proxied"), [([], False), ([("grpc.enable_http_proxy", 1)], True)]
)
def test_the_proxy_of_the_environment_is_only_used_on_request(
    monkeypatch: pytest.MonkeyPatch, options: list[tuple[str, int]], proxied: bool
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        monkeypatch.setenv("grpc_proxy", f"http://{address}")
        monkeypatch.setenv("no_grpc_proxy", "other.invalid")
        server.settimeout(20)
        with open_channel(address, None, options) as channel:
            # Make a call instead of using `channel_ready_future`, whose thread fails if the channel is closed before it
            # has noticed.
            call = channel.unary_unary("/any/Call").future(b"", timeout=20)
            with server.accept()[0] as connection:
                assert connection.recv(3) == (b"CON" if proxied else b"PRI")
            call.cancel()
