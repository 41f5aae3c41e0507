"""A load balancer, as Consul's clients know only one address."""

import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Iterator, Sequence

from coordinator.naming import split_address
from tests.support.ports import find_free_ports


@contextlib.contextmanager
def balancer(addresses: Sequence[str]) -> Iterator[str]:
    """Passes each connection to the first address that accepts it. Yields its own address."""

    class Connection(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            for address in addresses:
                try:
                    node = socket.create_connection(split_address(address))
                except OSError:
                    continue
                with node, contextlib.suppress(OSError):
                    _relay(self.request, node)
                return

    (port,) = find_free_ports(1)
    with socketserver.ThreadingTCPServer(("127.0.0.1", port), Connection) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            server.shutdown()


def _relay(one: socket.socket, other: socket.socket) -> None:
    for each in (one, other):
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while True:
        for source in select.select([one, other], [], [])[0]:
            data = source.recv(65536)
            if not data:
                return
            (other if source is one else one).sendall(data)
