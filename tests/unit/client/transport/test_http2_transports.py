"""Both HTTP/2 transports, asyncio and blocking, with a server that is controlled by the tests."""

import asyncio
import contextlib
import errno
import gc
import os
import socket
import ssl
import threading
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

import coordinator_client
from coordinator_client import Tls
from coordinator_client._model import calls
from coordinator_client._transport import (
    destination,
    grpc_connection,
    http2_sync,
    link_async,
    link_sync,
)
from coordinator_client._transport.failures import CallFailed, Code, Failure
from coordinator_client._transport.http2_async import Http2Transport
from coordinator_client.pb import kv_pb2
from coordinator_common import dialing
from coordinator_common.certificates.tls import secured
from coordinator_common.http2 import (
    Content,
    ErrorCode,
    Event,
    Headers,
    Http2Limits,
    Reset,
    encode_block,
)
from coordinator_common.http2.server import ServerConnection
from tests.support.certificates import Authority, needs_openssl
from tests.support.loopback import resolve_to
from tests.support.waiting import wait_until
from tests.unit.client.children import Child
from tests.unit.client.stage import StageThread
from tests.unit.client.transport.bare_node import (
    CALLERS,
    AsyncCaller,
    BareNode,
    BlockingCaller,
    Caller,
    calling,
    is_asked,
    reply,
)

Kind = type[AsyncCaller] | type[BlockingCaller]
every = pytest.mark.parametrize("kind", CALLERS)


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raises the connect timeout, because nothing retries here and a node's thread may be slow to respond."""
    monkeypatch.setattr(destination, "CONNECT_TIMEOUT_S", 30)


def answer_all(number: int, connection: ServerConnection, event: Event) -> None:
    if isinstance(event, Content):
        connection.consume(event.stream_id, event.credit)
    if is_asked(event):
        reply(connection, event.stream_id, b"%d" % number)


def failure_of(caller: Caller, timeout_s: float = 10.0) -> Failure:
    with pytest.raises(CallFailed) as raised:
        caller.call(timeout_s=timeout_s)
    return raised.value.failure


@every
def test_calls_share_a_connection(kind: Kind) -> None:
    with BareNode(answer_all) as node, calling(kind, node) as caller:
        assert [caller.call() for _ in range(3)] == [b"0"] * 3
        assert caller.call(bytes(5_000_000)) == b"0"
    assert node.ended.wait(5)


@every
def test_a_node_that_leaves_gets_no_more_calls(kind: Kind) -> None:
    def answer(number: int, connection: ServerConnection, event: Event) -> None:
        answer_all(number, connection, event)
        if number == 0 and is_asked(event):
            connection.finish()

    with BareNode(answer) as node, calling(kind, node) as caller:
        assert [caller.call() for _ in range(3)] == [b"0", b"1", b"1"]


@every
def test_a_call_that_a_node_refuses_is_retried(kind: Kind) -> None:
    def refuse(number: int, connection: ServerConnection, event: Event) -> None:
        if number == 0 and isinstance(event, Headers):
            connection._last_stream_id = 0
            connection.finish()
        elif number == 1 and event.stream_id == 1 and isinstance(event, Headers):
            connection.reset(event.stream_id, ErrorCode.REFUSED_STREAM)
        elif number > 0:
            answer_all(number, connection, event)

    with BareNode(refuse) as node, calling(kind, node) as caller:
        assert caller.call() == b"1"


@every
def test_a_node_that_refuses_everything(kind: Kind) -> None:
    def refuse(number: int, connection: ServerConnection, event: Event) -> None:
        if isinstance(event, Headers):
            connection._last_stream_id = 0
            connection.finish()

    with BareNode(refuse) as node, calling(kind, node) as caller:
        failure = failure_of(caller)
        assert failure.code is Code.UNAVAILABLE and failure.surely_not_applied
        assert node.accepted == grpc_connection.ATTEMPTS_MAX


@pytest.mark.parametrize("blocking", [False, True])
@pytest.mark.parametrize(
    ("served", "code"), [(False, Code.UNIMPLEMENTED), (True, Code.UNAVAILABLE)]
)
def test_status_404_is_an_outage_once_a_node_has_served(blocking, served, code) -> None:
    def no_route(number: int, connection: ServerConnection, event: Event) -> None:
        if isinstance(event, Headers):
            connection.send_headers(event.stream_id, encode_block([(b":status", b"404")]), end=True)

    async def put(endpoint: str) -> None:
        link = link_async.Link(endpoint, transport="http2", was_served=lambda: served)
        try:
            await link.call(calls.PUT, request, 10)
        finally:
            await link.close()

    request = kv_pb2.PutRequest(key=b"/a")
    with BareNode(no_route) as node, pytest.raises(CallFailed) as raised:
        if blocking:
            link = link_sync.Link(node.endpoint, transport="http2", was_served=lambda: served)
            with contextlib.closing(link):
                link.call(calls.PUT, request, 10)
        else:
            asyncio.run(put(node.endpoint))
    assert raised.value.failure.code is code and raised.value.failure.surely_not_applied


@every
def test_a_deadline(kind: Kind) -> None:
    canceled = threading.Event()

    def silent(number: int, connection: ServerConnection, event: Event) -> None:
        if event.stream_id == 1:
            answer_all(number, connection, event)
        elif isinstance(event, Reset):
            canceled.set()

    with BareNode(silent) as node, calling(kind, node) as caller:
        caller.call()  # Now there is a connection.
        began_s = time.monotonic()
        failure = failure_of(caller, 0.1)
        assert failure.code is Code.DEADLINE_EXCEEDED
        assert 0.09 < time.monotonic() - began_s < 5
        assert not failure.surely_not_applied
        failure_of(caller, 0.1)
        assert canceled.wait(5), "the node need not go on"


@every
def test_a_connection_that_breaks(kind: Kind) -> None:
    def hang_up(number: int, connection: ServerConnection, event: Event) -> None:
        if number == 0:
            raise ConnectionError
        answer_all(number, connection, event)

    with BareNode(hang_up) as node, calling(kind, node) as caller:
        failure = failure_of(caller)
        assert failure.code is Code.UNAVAILABLE
        assert not failure.surely_not_applied
        assert caller.call() == b"1"


@every
def test_a_node_that_hangs_does_not_keep_the_name_to_itself(
    kind: Kind, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(destination, "CONNECT_TIMEOUT_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as hanging, BareNode(answer_all) as node:
        resolve_to(monkeypatch, hanging.getsockname(), node.address)
        caller = kind("name:1")
        assert failure_of(caller).surely_not_applied
        caller._transport.allow(30)
        assert caller.call() == b"0"
        caller.close()


@every
def test_every_call_fails_if_nothing_listens(kind: Kind) -> None:
    with BareNode(answer_all) as node:
        pass
    with calling(kind, node) as caller:
        for _ in range(50):
            assert failure_of(caller).surely_not_applied


@every
def test_a_node_that_disappears(kind: Kind, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grpc_connection, "SILENCE_S", 0.1)
    monkeypatch.setattr(grpc_connection, "ANSWER_S", 0.1)
    gone = threading.Event()

    def vanish(number: int, connection: ServerConnection, event: Event) -> None:
        gone.wait(10)

    with BareNode(vanish) as node, calling(kind, node) as caller:
        failure = failure_of(caller)
        assert failure.code is Code.UNAVAILABLE and "has not answered a ping" in failure.message
        gone.set()


def no_more_files(*_: object) -> None:
    raise OSError(errno.EMFILE, "Too many open files")


def blocked_by_a_test(*_: object) -> None:
    raise RuntimeError("a test tried to use the network")


def no_more_threads(_: threading.Thread) -> None:
    raise RuntimeError("can't start new thread")


@every
@pytest.mark.parametrize(
    ("owner", "name", "refuse"),
    [
        (dialing, "_Race", no_more_files),
        (dialing, "socket", SimpleNamespace(**vars(socket) | {"socket": no_more_files})),
        (dialing, "socket", SimpleNamespace(**vars(socket) | {"socket": blocked_by_a_test})),
        (http2_sync, "poller_for", no_more_files),
        (threading.Thread, "start", no_more_threads),
    ],
)
def test_the_system_allows_no_more(kind: Kind, owner: object, name: str, refuse: object) -> None:
    with BareNode(answer_all) as node, calling(kind, node) as caller:
        if name == "socket" or kind is BlockingCaller:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(owner, name, refuse)
                failure = failure_of(caller)
            assert failure.code is Code.UNAVAILABLE and failure.surely_not_applied
        assert caller.call()


async def test_a_name_needs_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    transport = Http2Transport("localhost:1", None)
    monkeypatch.setattr(threading.Thread, "start", no_more_threads)
    with pytest.raises(CallFailed, match="can't start a thread"):
        await transport.call("/a/b", b"", 10.0, None)
    await transport.close()


@every
def test_a_node_that_wants_fewer_pings(kind: Kind) -> None:
    def complain(number: int, connection: ServerConnection, event: Event) -> None:
        answer_all(number, connection, event)
        if number == 0 and is_asked(event):
            connection.finish(ErrorCode.ENHANCE_YOUR_CALM, b"too_many_pings")

    with BareNode(complain) as node, calling(kind, node) as caller:
        assert [caller.call(), caller.call()] == [b"0", b"1"]
        destination = caller._transport._destination
        assert destination.silence_s == 2 * grpc_connection.SILENCE_S


@every
def test_an_unsent_call_was_certainly_not_applied(kind: Kind) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        caller = kind(f"127.0.0.1:{silent.getsockname()[1]}")
        failure = failure_of(caller, 0.1)
        assert failure.code is Code.DEADLINE_EXCEEDED and failure.surely_not_applied
        caller.close()


@every
def test_few_streams_at_a_time(kind: Kind) -> None:
    with (
        BareNode(answer_all, limits=Http2Limits(streams_max=1)) as node,
        calling(kind, node) as caller,
    ):
        assert [caller.call() for _ in range(5)] == [b"0"] * 5


def two_authorities(folder: Path) -> tuple[Authority, Authority]:
    for name in ("old", "new"):
        (folder / name).mkdir()
    return Authority(folder / "old"), Authority(folder / "new")


def context(authority: Authority) -> ssl.SSLContext:
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(*authority.issue("node", "127.0.0.1"))
    made.set_alpn_protocols(["h2"])
    return made


@pytest.mark.ci
@needs_openssl
@every
def test_trusted_certificates(kind: Kind, tmp_path: Path) -> None:
    old, new = two_authorities(tmp_path)
    both = tmp_path / "both.pem"
    both.write_bytes(old.file.read_bytes() + new.file.read_bytes())
    program = old.issue("program")
    for authority in (old, new):
        strict = context(authority)
        strict.load_verify_locations(old.file)
        strict.verify_mode = ssl.CERT_REQUIRED
        with BareNode(answer_all, strict) as node:
            for trusted in (both, tmp_path / authority.file.parent / "node.pem"):
                with calling(kind, node, secured(Tls(trusted, *program))) as caller:
                    assert caller.call() == b"%d" % (node.accepted - 1)


@pytest.mark.ci
@needs_openssl
@every
def test_encryption_follows_the_files(kind: Kind, tmp_path: Path) -> None:
    old, new = two_authorities(tmp_path)
    file = tmp_path / "trusted.pem"
    file.write_bytes(Path(old.file).read_bytes())
    options = secured(Tls(file))
    with BareNode(answer_all, context(old)) as node, calling(kind, node, options) as caller:
        assert caller.call(bytes(300_000)) == b"0"
    with BareNode(answer_all, context(new)) as node, calling(kind, node, options) as caller:
        assert "certificate can't be trusted" in failure_of(caller).message
        file.write_text("not complete yet")
        assert "certificate can't be trusted" in failure_of(caller).message
        file.write_bytes(Path(new.file).read_bytes())
        assert caller.call()
    named = secured(Tls(file, server_name="other"))
    with BareNode(answer_all, context(new)) as node, calling(kind, node, named) as caller:
        assert "its certificate has other names" in failure_of(caller).message


@pytest.mark.ci
@needs_openssl
@every
@pytest.mark.parametrize(("host", "name"), [("node.test.", None), ("other.test", "node.test.")])
def test_the_certificate_needs_no_final_dot(
    kind: Kind, host: str, name: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority, shown = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    shown.load_cert_chain(*authority.certify("node", "n1", "node.test"))
    shown.set_alpn_protocols(["h2"])
    with BareNode(answer_all, shown) as node:
        resolve_to(monkeypatch, node.address)
        node.endpoint = f"{host}:{node.address[1]}"
        with calling(kind, node, secured(Tls(authority.file, server_name=name))) as caller:
            assert caller.call()


def test_a_client_that_is_not_closed_ends_by_itself() -> None:
    with BareNode(answer_all) as node:
        caller = BlockingCaller(node.endpoint)
        caller.call()
        del caller
        gc.collect()
        assert node.ended.wait(5)


def test_a_client_that_is_not_closed_ends_its_threads(stage_thread: StageThread) -> None:
    def connections() -> int:
        return [thread.name for thread in threading.enumerate()].count("coordinator-connection")

    before = connections()
    client = coordinator_client.connect(stage_thread.addresses, transport="http2")
    client.get("/a")
    assert connections() > before
    # Until the endpoints are compared, the client is in use.
    wait_until(lambda: all("compare-endpoints" not in each.name for each in threading.enumerate()))
    with pytest.warns(ResourceWarning, match="unclosed client"):
        del client
        gc.collect()
    wait_until(lambda: connections() <= before)


@every
def test_a_child_does_not_keep_the_connection_open(kind: Kind) -> None:
    with BareNode(answer_all) as node:
        waits, ends = os.pipe()
        with calling(kind, node) as caller:
            caller.call()
            child = Child(lambda: os.read(waits, 1))
        assert node.ended.wait(5)
        os.write(ends, b"x")
        assert child.result() == b"x"
        os.close(waits)
        os.close(ends)
