"""HTTP servers of a small service, which respond with their name. Certain paths cause faults instead."""

import contextlib
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import StreamEnded

from coordinator_client import Instance
from tests.unit.client.services.grpc_channels.echoes import WAIT_S, instance


class WebServer:
    """A server on loopback."""

    def __init__(
        self, name: str, port: int = 0, certificate: tuple[Path, Path] | None = None
    ) -> None:
        self.name = name
        self.requests: list[tuple[str, str, bytes]] = []
        """(method, Host, body) of each request."""
        self.open = 0
        """The number of open connections."""
        self.changed = threading.Condition()
        self.held = threading.Event()
        """Set when a request is waiting."""
        self.go_on = threading.Event()
        self.unwilling: dict[str, str] | None = None
        """If this is not None, every request gets status 503 with these headers."""
        server = self

        class Server(ThreadingHTTPServer):
            daemon_threads = True

            def process_request(self, request: Any, address: Any) -> None:
                if certificate is not None:
                    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
                    context.load_cert_chain(*certificate)
                    try:
                        request = context.wrap_socket(request, server_side=True)
                    except OSError:
                        request.close()
                        return
                server._count(request, 1)
                super().process_request(request, address)

            def shutdown_request(self, request: Any) -> None:
                super().shutdown_request(request)
                server._count(request, -1)

            def handle_error(self, request: Any, address: Any) -> None:
                pass  # Ignore the errors that disconnecting clients cause.

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                server._answer(self)

            do_POST = do_PUT = do_GET

            def log_message(self, *args: object) -> None:
                pass

        self._connections: set[Any] = set()
        self._server = Server(("127.0.0.1", port), Handler)
        self.port = self._server.server_port
        self._thread = threading.Thread(target=self._server.serve_forever, args=[0.01])
        self._thread.start()

    def instance(self, status: str = "passing", **fields: Any) -> Instance:
        return instance(self.name, self.port, status, **fields)

    def wait_open(self, count: int) -> None:
        """Waits until exactly `count` connections are open."""
        with self.changed:
            assert self.changed.wait_for(lambda: self.open == count, WAIT_S), self.open

    def stop(self) -> None:
        """Stops the server, and closes all its connections at once."""
        self.go_on.set()
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()
        for connection in list(self._connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _count(self, connection: Any, change: int) -> None:
        with self.changed:
            self.open += change
            (self._connections.add if change > 0 else self._connections.discard)(connection)
            self.changed.notify_all()

    def _answer(self, handler: BaseHTTPRequestHandler) -> None:
        body = handler.rfile.read(int(handler.headers.get("Content-Length", 0)))
        self.requests.append((handler.command, handler.headers["Host"], body))
        if handler.path == "/hold":
            self.held.set()
            assert self.go_on.wait(WAIT_S)
        if handler.path == f"/break-{self.name}":
            handler.close_connection = True
            return
        content = self.name.encode()
        if self.unwilling is not None:
            handler.send_response(503)
            for name, value in self.unwilling.items():
                handler.send_header(name, value)
        else:
            handler.send_response(200)
        size = 100 if handler.path == f"/half-{self.name}" else len(content)
        handler.send_header("Content-Length", str(size))
        handler.end_headers()
        handler.wfile.write(content)
        if size > len(content):
            handler.close_connection = True


class Http2Server:
    """Serves HTTP/2 without TLS, one connection at a time. It refuses the first `refused` requests."""

    def __init__(self, name: str, refused: int) -> None:
        self.name = name
        self.refused = refused
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def stop(self) -> None:
        """Waits until its client has disconnected, and stops."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join(WAIT_S)
        self._listener.close()

    def _run(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                with connection:
                    self._serve(connection)

    def _serve(self, connection: socket.socket) -> None:
        protocol = H2Connection(H2Configuration(client_side=False))
        protocol.initiate_connection()
        connection.sendall(protocol.data_to_send())
        while received := connection.recv(65_536):
            for event in protocol.receive_data(received):
                if not isinstance(event, StreamEnded):
                    continue
                if self.refused:
                    self.refused -= 1
                    protocol.reset_stream(event.stream_id, ErrorCodes.REFUSED_STREAM)
                else:
                    protocol.send_headers(event.stream_id, [(":status", "200")])
                    protocol.send_data(event.stream_id, self.name.encode(), end_stream=True)
            connection.sendall(protocol.data_to_send())
