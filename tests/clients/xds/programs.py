"""Runs instances, and callers with the unmodified xDS clients of four languages."""

import functools
import json
import os
import shutil
import socketserver
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import dns.message
import dns.rdatatype
import dns.rrset
import grpc
from click.testing import CliRunner

from coordctl.commands import root
from coordinator_client import Client
from coordinator_common.grpc_channel import open_channel
from tests.clients import packages
from tests.clients.xds import instance
from tests.support.waiting import wait_until

HERE = Path(__file__).parent
WAIT_S = 60.0
UNAVAILABLE = "!14 "


@functools.cache
def command_of(language: str) -> list[str]:
    """Builds the caller that is written in `language`, and returns the command that runs it."""
    if language == "js":
        folder = packages.npm("@grpc/grpc-js@1.14", "@grpc/grpc-js-xds@1.14", name="xds-js")
        return ["node", shutil.copy(HERE / "caller.js", folder)]
    if language == "go":
        return [packages.go(HERE / "caller.go", "xds-go", "google.golang.org/grpc/xds@v1.86.0")]
    if language == "java":
        return packages.java(HERE / "Caller.java", "xds-java")
    return [sys.executable, str(HERE / "caller.py")]


def bootstrap(*options: str) -> dict:
    done = CliRunner(catch_exceptions=False).invoke(root, ["xds", "bootstrap", *options])
    assert done.exit_code == 0, done.stderr
    return json.loads(done.stdout)


class Caller:
    """A program that makes one call at a time."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def call(self, timeout_s: float = WAIT_S) -> str:
        """Returns the name of the instance that answered, or an error that begins with "!" and its code."""
        print(round(1000 * timeout_s), file=self._process.stdin, flush=True)
        outcome = self._process.stdout.readline().strip()
        assert outcome, "the caller has ended"
        return outcome

    def calls(self, count: int) -> Counter[str]:
        return Counter(self.call() for _ in range(count))

    def reaches(self, *names: str) -> Counter[str]:
        """Waits until a series of calls reaches these instances and no other; returns the outcomes of all calls."""
        series = []

        def settled() -> bool:
            series.append(self.calls(30))
            return series[-1].keys() == set(names)

        wait_until(settled, WAIT_S, lambda: f"calls reach {series[-1]}, not {names}")
        return sum(series, Counter())

    @contextmanager
    def busy(self) -> Iterator[list[str]]:
        """Makes calls continuously during the block. Yields the list to which their outcomes are appended."""
        outcomes, done = [], threading.Event()

        def run() -> None:
            while not done.is_set():
                outcomes.append(self.call())

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield outcomes
            assert thread.is_alive()
        finally:
            done.set()
            thread.join()


class Programs(ExitStack):
    """The instances and callers of one service, which end with the block."""

    def __init__(self, language: str, client: Client, service: str) -> None:
        super().__init__()
        self.client, self.service = client, service
        self._command = command_of(language)

    def start(self, *command: str, **variables: str) -> subprocess.Popen[str]:
        pipe, environment = subprocess.PIPE, os.environ | variables
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment)
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def caller(self, file: dict, tag: str = "", **variables: str) -> Caller:
        """Starts a caller. `file` is the content of its xDS bootstrap file."""
        target = f"xds:///{self.service}/{tag}".removesuffix("/")
        variables["GRPC_XDS_BOOTSTRAP_CONFIG"] = json.dumps(file)
        return Caller(self.start(*self._command, target, **variables))

    def list(self, name: str, port: int, **details: object) -> None:
        """Registers an instance without a session, so that it stays listed whatever happens to it."""
        definition = {"address": "127.0.0.1", "port": port, **details}
        self.client.put(f"/services/{self.service}/instances/{name}", json.dumps(definition))

    def unlist(self, name: str) -> None:
        self.client.delete(f"/services/{self.service}/instances/{name}")

    def serve(self, name: str, port: int = 0):
        """Returns a server in this process, and its port."""
        server, port = instance.serve(name, port)
        self.callback(server.stop, 0)
        return server, port

    def add(self, name: str, **details: object) -> int:
        """Starts and registers an instance; returns its port."""
        _, port = self.serve(name)
        self.list(name, port, **details)
        return port

    def add_process(self, name: str, **details: object) -> subprocess.Popen[str]:
        """Like `add`, for an instance that can be killed and frozen."""
        process = self.start(sys.executable, instance.__file__, name)
        self.list(name, int(process.stdout.readline()), **details)
        return process

    def slow_relay(self, node: str, pause_s: float) -> str:
        """Returns the address of a relay to the node's xDS, which pauses after each response as a busy node may."""
        service = "envoy.service.discovery.v3.AggregatedDiscoveryService"
        method = "StreamAggregatedResources"
        channel = self.enter_context(open_channel(node, None))

        def relay(requests: Iterator[bytes], context: object) -> Iterator[bytes]:
            with suppress(grpc.RpcError):
                for response in channel.stream_stream(f"/{service}/{method}")(requests):
                    yield response
                    time.sleep(pause_s)

        methods = {method: grpc.stream_stream_rpc_method_handler(relay)}
        handler = grpc.method_handlers_generic_handler(service, methods)
        server = grpc.server(ThreadPoolExecutor(2), [handler])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        self.callback(server.stop, 0)
        return f"127.0.0.1:{port}"

    def name_server(self, *addresses: str) -> str:
        """Starts a DNS server that resolves every name to `addresses`, and returns the server's address."""

        class Answering(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                packet, socket = self.request
                reply = dns.message.make_response(dns.message.from_wire(packet), True)
                if (question := reply.question[0]).rdtype == dns.rdatatype.A:
                    reply.answer = [dns.rrset.from_text(question.name, 60, "IN", "A", *addresses)]
                socket.sendto(reply.to_wire(), self.client_address)

        server = self.enter_context(socketserver.UDPServer(("127.0.0.1", 0), Answering))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.callback(server.shutdown)
        return f"127.0.0.1:{server.server_address[1]}"
