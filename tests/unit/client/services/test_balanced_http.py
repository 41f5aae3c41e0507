"""The transports, in clients of httpx and of httpx2, with real servers that fail in every way."""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import httpx
import httpx2
import pytest

from coordinator_client import ConsistentHash, aio, http_transport
from coordinator_client._services.http_packages import NAMES
from tests.support.certificates import Authority, needs_openssl
from tests.unit.client.services.grpc_channels.echoes import (
    SERVICE,
    WAIT_S,
    AioView,
    View,
    as_status,
    instance,
)
from tests.unit.client.web import Http2Server, WebServer

URL = f"http://{SERVICE}"
Open = Callable[..., httpx.Client]


@pytest.fixture(autouse=True, params=[httpx, pytest.param(httpx2, marks=pytest.mark.ci)], ids=NAMES)
def package(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs each test a second time, with httpx2 in place of httpx."""
    monkeypatch.setitem(globals(), "httpx", request.param)


@pytest.fixture
def servers() -> Iterator[list[WebServer]]:
    servers = [WebServer("a"), WebServer("b")]
    yield servers
    for server in servers:
        server.stop()


@pytest.fixture
def view(servers: list[WebServer]) -> View:
    return View(*(server.instance() for server in servers))


@pytest.fixture
def connect() -> Iterator[Open]:
    before = set(threading.enumerate())
    clients: list[httpx.Client] = []

    def connect(*args: object, timeout: float = WAIT_S, **kwargs: object) -> httpx.Client:
        transport = http_transport(*args, **kwargs)  # type: ignore[arg-type]  # passed on unchanged
        clients.append(httpx.Client(transport=transport, timeout=timeout))
        return clients[-1]

    yield connect
    for client in clients:
        client.close()
    assert not [t for t in set(threading.enumerate()) - before if "coordinator-http" in t.name]


@pytest.mark.ci
def test_requests_are_spread_and_only_name_the_service(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    client = connect(view)
    answers = [client.get(f"{URL}/path") for _ in range(4)]
    assert sorted(answer.text for answer in answers) == ["a", "a", "b", "b"]
    assert str(answers[0].request.url) == f"{URL}/path"
    assert answers[0].extensions["instance"].id == answers[0].text
    assert {host for server in servers for _, host, _ in server.requests} == {SERVICE}
    with pytest.raises(httpx.ConnectError, match="calls echo alone, not example"):
        client.get("http://example.org/")


@pytest.mark.ci
def test_an_unreachable_instance_fails_no_request(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    client = connect(view)
    servers[0].stop()
    # None of these requests may be sent twice, and the body can only be read once.
    for _ in range(6):
        body, headers = iter([b"once"]), {"Content-Length": "4"}
        assert client.post(f"{URL}/", content=body, headers=headers).text == "b"
    assert [body for _, _, body in servers[1].requests] == [b"once"] * 6


@pytest.mark.ci
@pytest.mark.parametrize("how", ["break", "half"])
def test_repeatable_requests_are_retried_when_their_instance_dies(
    view: View, servers: list[WebServer], connect: Open, how: str
) -> None:
    client = connect(view)
    for _ in range(4):
        assert client.get(f"{URL}/{how}-a").text == "b"
    assert client.put(f"{URL}/{how}-b", content=b"again").text == "a"
    assert client.post(f"{URL}/{how}-a", extensions={"idempotent": True}).text == "b"
    assert client.post(f"{URL}/{how}-a", headers={"Idempotency-Key": "7"}).text == "b"


@pytest.mark.ci
def test_other_requests_are_not_retried(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    client = connect(view)
    view.show(servers[0].instance())
    for send in (
        lambda: client.post(f"{URL}/break-a", content=b"pay"),
        lambda: client.get(f"{URL}/break-a", extensions={"idempotent": False}),
        lambda: client.put(f"{URL}/break-a", content=iter([b"can't be read again"])),
    ):
        before = len(servers[0].requests)
        with pytest.raises(httpx.RemoteProtocolError):
            send()
        assert len(servers[0].requests) == before + 1


@pytest.mark.ci
def test_attempts_and_their_total_time_are_limited(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    view.show(servers[0].instance())
    with pytest.raises(httpx.RemoteProtocolError):
        connect(view, retries=2).get(f"{URL}/break-a")
    assert len(servers[0].requests) == 3
    view.show()
    with pytest.raises(httpx.ConnectError, match="no instance of echo may get requests"):
        connect(view, retry_s=0.1).get(f"{URL}/")


def test_a_request_waits_for_an_instance_that_restarts(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    view.show()
    client = connect(view)
    answers: list[str] = []
    caller = threading.Thread(target=lambda: answers.append(client.get(f"{URL}/").text))
    caller.start()
    view.show(servers[1].instance())
    caller.join(WAIT_S)
    assert answers == ["b"]


@pytest.mark.ci
def test_an_instance_is_avoided_for_the_time_in_retry_after(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    client = connect(view)
    servers[0].unwilling = {"Retry-After": "30"}
    assert {client.get(f"{URL}/").text for _ in range(6)} == {"b"}
    assert len(servers[0].requests) <= 1
    # If no instance accepts the request in time, the program gets the response.
    servers[1].unwilling = {"Retry-After": "30"}
    answer = client.get(f"{URL}/")
    assert (answer.status_code, answer.headers["Retry-After"]) == (503, "30")


def test_a_503_of_a_draining_instance_is_retried_elsewhere(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    a, b = view.instances()
    view.show(a)
    client = connect(view)
    servers[0].unwilling = {}
    assert client.get(f"{URL}/").status_code == 503
    answers: list[httpx.Response] = []
    caller = threading.Thread(target=lambda: answers.append(client.get(f"{URL}/hold")))
    caller.start()
    assert servers[0].held.wait(WAIT_S)
    view.show(as_status(a, "draining"), b)
    for server in servers:
        server.go_on.set()
    caller.join(WAIT_S)
    assert [answer.text for answer in answers] == ["b"]


def test_connections_of_a_removed_instance_close_after_the_last_request(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    a, b = view.instances()
    client = connect(view)
    with client.stream("POST", f"{URL}/") as first, client.stream("POST", f"{URL}/") as second:
        for server in servers:
            server.wait_open(1)
        view.show()
        assert {first.read(), second.read()} == {b"a", b"b"}
    for server in servers:
        server.wait_open(0)
    # The connections also close if no further request is made.
    view.show(a, b)
    assert {client.get(f"{URL}/").text for _ in range(2)} == {"a", "b"}
    view.show(a)
    servers[1].wait_open(0)
    servers[0].wait_open(1)


def test_a_streamed_response_is_read_as_it_arrives(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    client = connect(view)
    view.show(servers[0].instance())
    with client.stream("POST", f"{URL}/half-a") as response, pytest.raises(httpx.TransportError):
        for part in response.iter_bytes():
            assert part == b"a"


@pytest.mark.ci
def test_the_timeout_applies_to_each_attempt(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    client = connect(view, timeout=1.5)
    servers[1].go_on.set()
    for _ in range(2):
        assert client.get(f"{URL}/hold").text == "b"


@pytest.mark.ci
def test_a_header_is_the_key_of_a_consistent_hash(view: View, connect: Open) -> None:
    client = connect(view, ConsistentHash(), hash_key="X-User")
    for user in "abcdefgh":
        assert len({client.get(f"{URL}/", headers={"x-user": user}).text for _ in range(3)}) == 1


@pytest.mark.ci
def test_a_named_port_is_called(view: View, servers: list[WebServer], connect: Open) -> None:
    plain, other = servers
    view.show(plain.instance(), other.instance(ports={"admin": plain.port}))
    assert {connect(view, port="admin").get(f"{URL}/").text for _ in range(3)} == {"a"}


@pytest.mark.ci
@needs_openssl
def test_certificates_name_the_service(tmp_path: Path, connect: Open) -> None:
    authority = Authority(tmp_path)
    server = WebServer("a", certificate=authority.issue(SERVICE))
    other = WebServer("b", certificate=authority.issue("payments.example.org"))
    try:
        view = View(server.instance())
        trust = authority.client_context()
        assert connect(view, verify=trust).get(f"https://{SERVICE}/").text == "a"
        view.show(other.instance())
        # A certificate error is not retried, because waiting would not fix it.
        with pytest.raises(httpx.ConnectError, match="CERTIFICATE_VERIFY_FAILED"):
            connect(view, verify=trust, retry_s=1_000).get(f"https://{SERVICE}/")
        client = connect(view, verify=trust, host="payments.example.org")
        assert client.get("https://payments.example.org/").text == "b"
        assert other.requests[-1][1] == "payments.example.org"
        client = connect(view, verify=trust, host="payments.example.org.")
        assert client.get("https://payments.example.org./").text == "b"
    finally:
        server.stop()
        other.stop()


@pytest.mark.ci
@pytest.mark.usefixtures("front_only")
def test_a_forked_process_makes_its_own_connections(
    view: View, servers: list[WebServer], connect: Open
) -> None:
    client = connect(view)
    assert {client.get(f"{URL}/").text for _ in range(2)} == {"a", "b"}
    child = os.fork()
    if child == 0:
        answers = {client.get(f"{URL}/").text for _ in range(2)}
        os._exit(0 if answers == {"a", "b"} else 1)
    assert os.waitpid(child, 0)[1] == 0
    assert {client.get(f"{URL}/").text for _ in range(2)} == {"a", "b"}


@pytest.mark.ci
async def test_the_asyncio_transport(servers: list[WebServer]) -> None:
    view = AioView(*(server.instance() for server in servers))
    async with httpx.AsyncClient(transport=aio.http_transport(view), timeout=WAIT_S) as client:
        answers = await asyncio.gather(*(client.get(f"{URL}/") for _ in range(8)))
        assert {answer.text for answer in answers} == {"a", "b"}
        assert (await client.get(f"{URL}/half-a")).text == "b"
        await asyncio.to_thread(servers[0].stop)
        for _ in range(4):
            assert (await client.post(f"{URL}/")).text == "b"
        view.show()
        await asyncio.to_thread(servers[1].wait_open, 0)


@pytest.mark.ci
async def test_a_canceled_request_leaves_no_connection(servers: list[WebServer]) -> None:
    view = AioView(servers[0].instance())
    transport = aio.http_transport(view)
    async with httpx.AsyncClient(transport=transport, timeout=WAIT_S) as client:
        request = asyncio.create_task(client.get(f"{URL}/hold"))
        await asyncio.to_thread(servers[0].held.wait, WAIT_S)
        request.cancel()
        with pytest.raises(asyncio.CancelledError):
            await request
        servers[0].go_on.set()
        await asyncio.to_thread(servers[0].wait_open, 0)
        assert (await client.get(f"{URL}/")).text == "a"


def test_a_request_that_http2_marks_as_unprocessed_is_retried(connect: Open) -> None:
    server = Http2Server("a", refused=2)
    try:
        client = connect(View(instance("a", server.port)), http1=False, http2=True)
        answer = client.post(f"{URL}/", content=b"pay")
        assert (answer.text, answer.http_version, server.refused) == ("a", "HTTP/2", 0)
        client.close()
    finally:
        server.stop()


async def test_a_canceled_close_leaves_no_connection(servers: list[WebServer]) -> None:
    client = httpx.AsyncClient(transport=aio.http_transport(AioView(servers[0].instance())))
    await client.get(f"{URL}/")
    closing = asyncio.create_task(client.aclose())
    asyncio.get_running_loop().call_soon(closing.cancel)
    await asyncio.to_thread(servers[0].wait_open, 0)
    assert closing.cancelled()
