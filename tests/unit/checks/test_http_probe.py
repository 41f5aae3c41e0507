"""Health checks over HTTP, against a real server."""

import asyncio
import contextlib
import socket
import ssl
import subprocess

import pytest

from coordinator.checks.http_probe import DRAINED_BYTES_MAX, Warned
from coordinator.checks.probes import Prober
from coordinator.checks.response_head import HEAD_BYTES_MAX
from coordinator.net.outbound.resolver import Anywhere, Resolver
from coordinator.settings.core import Limits
from coordinator_common.names import look_up
from coordinator_common.services.check_definitions import parse_check
from tests.support.ports import NOWHERE
from tests.unit.checks.probing import Web, answer
from tests.unit.checks.stage import target

BODY_MAX = 4096


async def run(port: int, *, quotes: bool = False, **fields: object) -> str | None:
    prober = Prober(Resolver(Anywhere()), BODY_MAX, quotes=quotes)
    fields = {"kind": "http", "timeout_ms": 60_000, **fields}
    try:
        return await prober.probe(
            parse_check(fields, "127.0.0.1", port, Limits().check_interval_ms_min)
        )
    finally:
        await prober.close()


async def ask(answer: bytes, *, quotes: bool = False, **fields: object) -> tuple[str | None, bytes]:
    web = Web(answer)
    async with web.serving() as port:
        wrong = await run(port, quotes=quotes, **fields)
        return wrong, web.asked.replace(b":%d" % port, b":PORT")


async def test_the_request_follows_the_definition() -> None:
    wrong, asked = await ask(
        answer(), url="/health?x=%20&y", method="HEAD", headers={"X-Team": "blue"}
    )
    lines = asked.decode().split("\r\n")
    assert wrong is None
    assert lines[0] == "HEAD /health?x=%20&y HTTP/1.1"
    assert {"Host: 127.0.0.1:PORT", "X-Team: blue", "User-Agent: coordinator-check"} <= set(lines)
    _, asked = await ask(answer(), headers={"host": "shop.example", "user-agent": "me"})
    lines = asked.decode().lower().split("\r\n")
    assert [line for line in lines if line.startswith("host:")] == ["host: shop.example"]
    assert "user-agent: me" in lines


async def test_the_host_name_is_sent_but_not_resolved_again(monkeypatch) -> None:
    monkeypatch.setattr(
        "coordinator_common.names.look_up", lambda host, port: look_up("127.0.0.1", port)
    )
    web = Web(answer())
    async with web.serving() as port:
        assert await run(port, url=f"http://nobody.invalid:{port}/") is None
        assert f"Host: nobody.invalid:{port}\r\n".encode() in web.asked


async def test_a_body_is_read_to_its_end_or_to_a_limit() -> None:
    finished: asyncio.Queue[bool] = asyncio.Queue()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        size = int((await reader.readuntil(b"\r\n\r\n")).split()[1][1:])
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
        writer.write(b"HTTP/1.1 200 x\r\n\r\n")
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while size > 0:
                writer.write(bytes(65_536))
                await writer.drain()
                size -= 65_536
        finished.put_nowait(size <= 0)

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        for size, whole in (DRAINED_BYTES_MAX, True), (20 * DRAINED_BYTES_MAX, False):
            assert await run(server.sockets[0].getsockname()[1], url=f"/{size}") is None
            assert await finished.get() == whole


async def test_a_body_that_is_broken_or_endless_does_not_change_the_result() -> None:
    assert (await ask(answer(200, b"nonsense\r\n", CHUNKED)))[0] is None
    assert (await ask(answer(body=b"good")[:-1], timeout_ms=500))[0] is None


async def test_a_failing_reply_is_only_quoted_on_request() -> None:
    full = answer(503, b"disk\r\nfull\x1b")
    assert (await ask(full))[0] == "status 503, not 200-299"
    assert (await ask(full, quotes=True))[0] == "status 503, not 200-299: disk full?"
    warning, _ = await ask(full, quotes=True, warning_status=503)
    assert isinstance(warning, Warned) and warning == "status 503: disk full?"
    assert (await ask(answer(body=b"good"), quotes=True))[0] is None


async def test_a_quoted_reply_repeats_no_secret_however_short_or_long() -> None:
    note, _ = await ask(answer(404, b"Cannot GET /up?pw=a1"), quotes=True, url="/up?pw=a1")
    assert note == "status 404, not 200-299: Cannot GET /up?pw=SECRET-WITHHELD"
    token = "t0ken" * 200
    refusal = answer(401, f"{token} has expired".encode())
    note, _ = await ask(refusal, quotes=True, headers={"Authorization": f"Bearer {token}"})
    assert note == "status 401, not 200-299: SECRET-WITHHELD has expired"


@pytest.mark.parametrize(
    ("status", "expected", "wrong"),
    [
        (200, None, None),
        (204, None, None),
        (503, None, "status 503, not 200-299"),
        (404, "404", None),
        (302, None, "status 302, not 200-299"),
        (302, "300-399", None),
    ],
)
async def test_statuses(status: int, expected: str | None, wrong: str | None) -> None:
    # A redirect would lead to a closed port.
    headers = f"Location: http://{NOWHERE}/\r\n".encode()
    assert (await ask(answer(status, headers=headers), status=expected))[0] == wrong


async def test_bodies_up_to_a_limit() -> None:
    assert (await ask(answer(body=b"all is w\xc3\xb6ll"), body_contains="wöll"))[0] is None
    assert "does not contain 'good'" in str(
        (await ask(answer(body=b"bad"), body_contains="good"))[0]
    )
    long = answer(body=b"x" * BODY_MAX + b"good")
    assert "does not contain" in str((await ask(long, body_contains="good"))[0])
    assert (await ask(answer(body=b"x" * (BODY_MAX - 4) + b"good!"), body_contains="good"))[
        0
    ] is None


@pytest.mark.parametrize(
    "junk", [b"SSH-2.0-x\r\n", b"HTTP/1.1 abc\r\n\r\n", b"HTTP/1.1 200 x\r\na" * 9000]
)
async def test_other_protocols_are_reported(junk: bytes) -> None:
    wrong, _ = await ask(junk + b"\r\n\r\n")
    assert wrong is not None and "no answer in HTTP: " in wrong and "\n" not in wrong


async def test_a_failed_connection_is_reported() -> None:
    async with target() as closed:
        await closed.shut()
        for scheme in ("http", "https"):
            wrong = await run(closed.port, url=f"{scheme}://127.0.0.1:{closed.port}/")
            assert wrong == f"127.0.0.1:{closed.port}: Connection refused"
    wrong, _ = await ask(b"junk\r\n\r\n\r\n\r\n")
    assert wrong is not None


@pytest.fixture(scope="module")
def certified(tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    """A certificate for localhost, signed by itself."""
    folder = tmp_path_factory.mktemp("tls")
    key, certificate = folder / "key.pem", folder / "certificate.pem"
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 "
        f"-subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout {key} -out {certificate}"
    )
    subprocess.run(command.split(), check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


async def test_certificates_are_verified_by_default(certified: ssl.SSLContext) -> None:
    names: list[str | None] = []
    certified.sni_callback = lambda connection, name, context: names.append(name)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(answer())
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=certified)
    port = server.sockets[0].getsockname()[1]
    for verify in (False, True):
        wrong = await run(port, url=f"https://localhost:{port}/", tls_verify=verify)
        if verify:
            assert wrong is not None and "the certificate is not valid" in wrong
        else:
            assert wrong is None
    assert names == ["localhost", "localhost"]
    server.close()


@pytest.mark.parametrize("kind", ["http", "tcp"])
@pytest.mark.parametrize(
    ("host", "name", "passes"),
    [
        ("127.0.0.1", "localhost", True),
        ("localhost", "::1", True),
        ("127.0.0.1", "::1", False),
        ("localhost", "web.example", False),
    ],
)
async def test_a_name_of_the_loopback_also_accepts_the_certificate_of_the_host(
    certified, tmp_path, monkeypatch, kind, host, name, passes
) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            if await reader.read(4096):
                writer.write(answer())

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=certified) as server:
        address = server.sockets[0].getsockname()
        trusted = tmp_path / "trusted.pem"
        trusted.write_text(await asyncio.to_thread(ssl.get_server_certificate, address))
        monkeypatch.setenv("SSL_CERT_FILE", str(trusted))
        monkeypatch.setattr("coordinator.net.outbound.tls._contexts", {})
        url = f"https://{host}:{address[1]}/"
        place = {"url": url} if kind == "http" else {"host": host, "tls": True}
        assert (await run(address[1], kind=kind, server_name=name, **place) is None) == passes


@pytest.mark.parametrize("reply", [b"", b"HTTP/1.1 307 x\r\nLocation: ftp://a/\r\n\r\n"])
async def test_a_name_of_the_loopback_does_not_repeat_a_request(certified, reply) -> None:
    requests = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            requests.append(await reader.read(4096))
            writer.write(reply)

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=certified) as server:
        port = server.sockets[0].getsockname()[1]
        fields = {"method": "POST", "redirects": True, "tls_verify": False}
        assert await run(port, url=f"https://127.0.0.1:{port}/", server_name="localhost", **fields)
    assert len(requests) == 1


async def test_errors_of_tls_are_reported() -> None:
    # This server closes the connection after the first bytes, which are not HTTP.
    async def end(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1)
        writer.write(b"HTTP/1.1 400 x\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(end, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    wrong = await run(port, url=f"https://127.0.0.1:{port}/")
    assert wrong is not None and "TLS failed" in wrong
    server.close()


GOOD = answer(body=b"good")
HINTS = b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n"
UNUSUAL = {
    "long header": answer(200, b"good", b"Policy: %b\r\n" % (b"x" * 250_000)),
    "long location": answer(200, b"good", b"Location: /%b\r\n" % (b"x" * 20_000)),
    "many headers": answer(200, b"good", b"Set-Cookie: a=b\r\n" * 2_000),
    "repeated length": answer(200, b"good", b"Content-Length: 4\r\n"),
    "odd headers": answer(200, b"good", b"A b : \xff\r\nFolded: a\r\n b\r\n"),
    "length and chunks": answer(200, b"4\r\ngood\r\n0\r\n\r\n", CHUNKED),
    "long reason": GOOD.replace(b"x", b"x" * 9_000),
    "no reason": GOOD.replace(b" x", b""),
    "line feeds": GOOD.replace(b"\r", b""),
    "interim responses": HINTS * 2 + GOOD,
    "surplus body": GOOD + b" and more",
}


@pytest.mark.parametrize("kind", UNUSUAL)
async def test_unusual_responses_pass(kind: str) -> None:
    assert (await ask(UNUSUAL[kind], body_contains="good"))[0] is None


async def test_the_headers_are_limited_together() -> None:
    for long in (answer(headers=b"A: b\r\n" * 44_000), HINTS * 7_000 + GOOD):
        assert f"more than {HEAD_BYTES_MAX} bytes" in str((await ask(long))[0])


async def test_a_slow_body_does_not_take_the_whole_timeout() -> None:
    async with asyncio.timeout(4):
        assert (await ask(answer(body=b"good")[:-1]))[0] is None


async def test_only_a_limited_number_of_chunks_is_read(monkeypatch) -> None:
    monkeypatch.setattr("coordinator.checks.http_probe.DRAIN_S_MAX", 60)
    async with asyncio.timeout(4):
        assert (await ask(answer(200, b"1\r\nx\r\n" * 10_000, CHUNKED)))[0] is None
