import socket
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from coordinator_common import names
from coordinator_common.certificates.tls import Tls, secured
from coordinator_common.grpc_channel import open_channel, open_resolved
from tests.support.certificates import Authority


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


@pytest.mark.parametrize("hosts", [["127.0.0.1"], ["::1", "127.0.0.1"]])
@pytest.mark.parametrize(
    ("name", "expected", "accepted"),
    [
        ("node.test", None, True),
        ("node.test.", None, True),
        ("other.test", None, False),
        ("other.test", "node.test", True),
        ("other.test", "node.test.", True),
    ],
)
def test_a_resolved_channel_checks_the_certificate_by_name(
    tmp_path, monkeypatch, hosts, name, expected, accepted
):
    monkeypatch.setattr(names, "look_up", lambda *_: [names.literal(each, 0) for each in hosts])
    monkeypatch.setattr("coordinator_common.grpc_channel.NAMES", names.Names())
    authority = Authority(tmp_path)
    certificate, key = authority.certify("node", "n1", "node.test", "127.0.0.1")
    server = grpc.server(ThreadPoolExecutor(1))
    shown = grpc.ssl_server_credentials([(key.read_bytes(), certificate.read_bytes())])
    port = server.add_secure_port("127.0.0.1:0", shown)
    server.start()
    tls = secured(Tls(str(authority.file), server_name=expected))
    try:
        with open_resolved(f"{name}:{port}", tls.credentials, tls.options) as channel:
            code = channel.unary_unary("/any/Call").future(b"", timeout=20).code()
    finally:
        server.stop(None).wait()
    assert code.name == ("UNIMPLEMENTED" if accepted else "UNAVAILABLE")
