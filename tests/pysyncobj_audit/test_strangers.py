"""Findings g and part of n of the audit in README.md: outsiders who can reach the peer port.

The outsiders in these scenarios can't introduce themselves as members of the cluster. Only certificates can prove a
member's identity, and these scenarios do not cover certificates.
"""

import struct
import zlib
from pathlib import Path

import pysyncobj.pickle as stock_bytes

from coordinator.consensus.codec import Append
from tests.pysyncobj_audit.scenario import Bench, require, scenario
from tests.pysyncobj_audit.servers import as_ours, pretend, serve, stock_frame
from tests.unit.consensus.sockets import Stranger, hello

MANY = 10**6
"""A term that no cluster reaches normally."""


class Proof:
    """When unpickled, creates an empty file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __reduce__(self) -> tuple[object, tuple[object, ...]]:
        return Path.touch, (self._path,)


@scenario
async def test_g_pickle_rce(bench: Bench) -> None:
    """Bytes from outside the cluster are never unpickled."""
    mark = bench.folder / "created-by-a-stranger"
    payload = stock_bytes.dumps(Proof(mark))
    async with serve(bench) as server:
        attacks = [stock_frame(Proof(mark)), pretend(payload), as_ours(hello(2)) + pretend(payload)]
        for attack in attacks:
            await server.exchange(attack, mark.exists)
            require(not mark.exists(), "a stranger ran a function of its choice")


@scenario
async def test_g_no_pickle(bench: Bench) -> None:
    """Entries from members are never unpickled either."""
    mark = bench.folder / "created-by-a-member"
    member = await bench.member()
    content = stock_bytes.dumps(Proof(mark))
    for at, kind in enumerate((b"\0", b"\2", b"\3")):
        entry = ((1, kind + content),)
        await member.receive(2, Append(1, 1 + at, at and 1, 2 + at, entry))
        await member.settle()
        require(not mark.exists(), f"an entry of kind {kind!r} ran a function")


@scenario
async def test_g_utility(bench: Bench) -> None:
    """A client outside the cluster can neither read nor change anything: its requests are not answered."""
    async with serve(bench, 1) as server:
        await server.lead()
        for request in (["status"], ["add", "127.0.0.1:1"], ["remove", "127.0.0.1:1"]):
            for attack in (stock_frame(request), pretend(stock_bytes.dumps(request))):
                await server.exchange(attack, lambda: bool(server.answer))
                require(server.members == 1, "a stranger added a member")
                require(not server.answer, f"{request} was answered")


@scenario
async def test_g_readonly_takeover(bench: Bench) -> None:
    """A peer that did not introduce itself as a member of this cluster is not treated as a member."""
    async with serve(bench) as server:
        attacks = [
            stock_frame("readonly") + server.append(MANY),
            server.append(MANY),
            as_ours(hello(2, cluster_key=1)) + server.append(MANY),
        ]
        for attack in attacks:
            await server.exchange(attack, lambda: server.term == MANY)
            require(server.term < MANY, "a stranger leads")


@scenario
async def test_n_old_connection(bench: Bench) -> None:
    """Messages from a replaced connection are ignored."""
    async with serve(bench) as server:
        old = await Stranger.connect(server.peers[0])
        old.write(server.introduction(2) + server.append(MANY))
        await server.until(lambda: server.term == MANY)
        new = await Stranger.connect(server.peers[0])
        new.write(server.introduction(2) + server.append(MANY + 1))
        await server.until(lambda: server.term == MANY + 1)
        late = server.append(MANY + 2)
        old.write(late)
        new.write(server.append(MANY + 1))
        if bench.engine == "hardened":
            await old.rest()  # The server has closed the old connection.
        else:
            await server.until(lambda: server.term == MANY + 2)
        await old.close()
        await new.close()
        require(server.term == MANY + 1, "a message of the old connection was accepted")


@scenario
async def test_n_frame_limit(bench: Bench) -> None:
    """An oversized frame is refused before it is buffered."""
    async with serve(bench) as server:
        attack = struct.pack("<I", 1 << 30) + bytes(300_000)
        await server.exchange(attack, lambda: server.buffered > 200_000)
        require(
            server.buffered <= 200_000,
            f"{server.buffered} bytes are buffered, and it waits for more",
        )


@scenario
async def test_n_zlib_bomb(bench: Bench) -> None:
    """A small frame does not expand to a large amount of memory."""
    sizes: list[int] = []
    decompress = zlib.decompress

    def measure(content: bytes) -> bytes:
        sizes.append(len(expanded := decompress(content)))
        return expanded

    bench.monkeypatch.setattr(zlib, "decompress", measure)
    bomb = zlib.compress(bytes(8_000_000))
    async with serve(bench) as server:
        for attack in (struct.pack("i", len(bomb)) + bomb, pretend(bomb)):
            await server.exchange(attack, lambda: bool(sizes))
            require(not sizes, f"{len(attack)} bytes became {max(sizes, default=0)}")
