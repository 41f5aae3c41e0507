"""A relay with a limited rate, which accepts all that it is sent at once, as a tunnel does."""

import contextlib
import queue
import socket
import threading
import time

from coordinator_common.addresses import host_and_port

PIECE_BYTES = 8 * 1024


class SlowLink:
    """Forwards connections to an endpoint, at `bytes_per_s` in each direction; None means without a limit."""

    def __init__(self, target: str) -> None:
        self.bytes_per_s: float | None = None
        self.carried = 0
        """The bytes that were forwarded, in both directions."""
        self.stops_at = float("inf")
        """Nothing is forwarded once `carried` has reached this number."""
        self._target = host_and_port(target)
        self._sockets = [socket.create_server(("127.0.0.1", 0))]
        self.endpoint = f"127.0.0.1:{self._sockets[0].getsockname()[1]}"
        self._start(self._accept)

    def __enter__(self) -> SlowLink:
        return self

    def __exit__(self, *_) -> None:
        for each in self._sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            each.close()

    def _start(self, work, *arguments) -> None:
        def run() -> None:
            with contextlib.suppress(OSError):
                work(*arguments)

        threading.Thread(target=run, daemon=True).start()

    def _accept(self) -> None:
        while True:
            self._sockets.append(near := self._sockets[0].accept()[0])
            self._sockets.append(far := socket.create_connection(self._target))
            for source, target in (near, far), (far, near):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                pieces = queue.SimpleQueue()
                self._start(self._take, source, pieces)
                self._start(self._give, pieces, target)

    def _take(self, source, pieces) -> None:
        try:
            while piece := source.recv(PIECE_BYTES):
                pieces.put(piece)
        finally:
            pieces.put(b"")

    def _give(self, pieces, target) -> None:
        due_s = 0.0
        while (piece := pieces.get()) and self.carried < self.stops_at:
            if self.bytes_per_s:
                due_s = max(due_s, time.monotonic() - 0.05) + len(piece) / self.bytes_per_s
                time.sleep(max(0.0, due_s - time.monotonic()))
            self.carried += len(piece)
            target.sendall(piece)
        if not piece:
            target.shutdown(socket.SHUT_WR)
