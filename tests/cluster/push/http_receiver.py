"""The base class for each `Way` in which nodes push changes by POST requests."""

import threading
from abc import abstractmethod
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.cluster.push.harness import WAIT_S, Scene, Way
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until


class HttpWay(Way):
    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        (self.port,) = find_free_ports(1)
        self.answer = self.accept
        self.running = scene.exits.enter_context(ExitStack())
        self.listen()

    @abstractmethod
    def accept(self, body: bytes) -> int:
        """Processes a request, and returns the status."""

    def listen(self) -> None:
        way = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                size = int(self.headers["Content-Length"])
                with suppress(ConnectionError):
                    if len(body := self.rfile.read(size)) == size and (status := way.answer(body)):
                        self.send_response_only(status)
                        self.end_headers()

        server = self.running.enter_context(ThreadingHTTPServer(("127.0.0.1", self.port), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.running.callback(server.shutdown)

    @contextmanager
    def answering(self, answer, requests: int):
        """Handles requests with `answer`, during the block and until it has got at least `requests` requests.

        If `answer` returns the status 0, the connection is closed.
        """
        bodies = []
        self.answer = lambda body: bodies.append(body) or answer(body)
        yield
        wait_until(lambda: len(bodies) >= requests, WAIT_S, lambda: "the nodes have given up")
        self.answer = self.accept

    @contextmanager
    def down(self):
        self.running.close()
        yield
        self.listen()

    def busy(self):
        return self.answering(lambda _: 503, 4)

    @contextmanager
    def slow(self):
        """The receiver processes requests, but its answers come too late."""
        over = threading.Event()
        with self.answering(lambda body: (self.accept(body), over.wait(WAIT_S))[0], 3):
            yield
        over.set()
