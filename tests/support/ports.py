"""Ports for the servers of tests. No two test processes use the same ones."""

import atexit
import contextlib
import fcntl
import itertools
import os
import random
import socket
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from coordinator.tools.localcluster import layout
from coordinator.tools.localcluster.layout import PORTS_PER_NODE

# This range is below the ports that operating systems use for outgoing connections.
PORTS = range(15_000, 26_000)
"""`coordinator_client.testing` uses the ports above this range."""
BLOCK = 250

_refusing = socket.socket()
_refusing.bind(("127.0.0.1", 0))
# On macOS, connections to a port that is merely bound time out instead of being refused. So the socket is also
# connected.
with socket.create_server(("127.0.0.1", 0)) as _listener:
    _refusing.connect(_listener.getsockname())
    atexit.register(_listener.accept()[0].close)
atexit.register(_refusing.close)
NOWHERE = f"127.0.0.1:{_refusing.getsockname()[1]}"
"""An address that refuses connections. This process holds the port, so no other program can listen there."""


def find_base_port(count: int) -> int:
    """Returns a base port for `count` nodes, from which all their ports are currently free."""
    size = PORTS_PER_NODE * count
    ports = _own_ports("nodes")[:-size]
    # The whole range must be free, because tests start their own servers on the ports that the nodes leave unused.
    return layout.find_base_port(
        count,
        (
            base
            for base in random.sample(ports, len(ports))
            if all(layout.is_free(f":{port}") for port in range(base, base + size))
        ),
    )


def find_free_ports(count: int) -> list[int]:
    """Returns ports on which nothing listens, and which are not returned again soon."""
    return list(itertools.islice(_free_ports(), count))


@cache
def _free_ports() -> Iterator[int]:
    ports = [*_own_ports("servers")]
    while True:
        found = 0
        for port in filter(_is_free, ports):
            found += 1
            yield port
        if found < BLOCK // 4:
            # Reserve another block. Closed connections keep their ports busy for a minute, so the few free ports would
            # soon be returned twice.
            ports[:0] = _own_ports(f"servers from {len(ports)}")


def _is_free(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.bind(("127.0.0.1", port))
        return True
    return False


@cache
def _own_ports(purpose: str) -> range:
    """Reserves a block of ports for one purpose. No other test process uses the block until this process exits.

    The reservation is needed because the ports of a killed node must still be free when it starts again.
    """
    starts = [*PORTS[::BLOCK]]
    random.shuffle(starts)
    for start in starts:
        file = Path(tempfile.gettempdir()) / f"coordinator-tests-{os.getuid()}-{start}.lock"
        # The file stays open, as closing it would release the lock. Nodes do not inherit it.
        descriptor = os.open(file, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
        else:
            return range(start, start + BLOCK)
    raise RuntimeError(f"all {len(starts)} blocks of ports are in use by processes that run tests")
