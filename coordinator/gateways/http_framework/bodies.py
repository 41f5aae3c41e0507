"""Bodies that are collected and sent in parts. Joining or writing 100 MB at once would stop the node for 150 ms."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from itertools import chain

from aiohttp import hdrs, web

from coordinator.work.steps import TimeSlicer

PART_SIZE_BYTES = 256 * 1024
WHOLE_SIZE_BYTES_MAX = 1024 * 1024
"""A larger body is sent in parts. So a slow client holds no copy of it, either."""


class Body:
    """A body that is made once, and sent to any number of clients."""

    __slots__ = ("_last", "_last_size_bytes", "_parts", "_shares", "size_bytes")

    def __init__(self, *pieces: bytes, shares: bool = False) -> None:
        """`shares`: the pieces stay in memory anyway, so they are only joined while they are sent."""
        self._shares = shares
        self._parts: list[Sequence[bytes]] = []
        self._last: list[bytes] = []
        self.size_bytes = self._last_size_bytes = 0
        self.add(*pieces)

    def add(self, *pieces: bytes) -> None:
        """Appends pieces."""
        size_bytes = sum(map(len, pieces))
        self._last += pieces
        self._last_size_bytes += size_bytes
        self.size_bytes += size_bytes
        if self._last_size_bytes >= PART_SIZE_BYTES:
            self.end_part()

    def end_part(self) -> None:
        """Call it after the last piece, or else the pieces of the last part are joined for each client."""
        if self._last:
            # The garbage collector soon ignores a tuple of bytes, unlike a list.
            self._parts.append(tuple(self._last) if self._shares else (b"".join(self._last),))
            self._last, self._last_size_bytes = [], 0

    def parts(self) -> Iterator[bytes]:
        """Yields the content."""
        return filter(None, map(b"".join, chain(self._parts, [self._last])))

    def response(self, user: str, headers: Mapping[str, str], status: int = 200) -> web.Response:
        """Returns a response with this body. `user`: in whose turns it is sent."""
        if self.size_bytes <= WHOLE_SIZE_BYTES_MAX:
            return web.Response(body=b"".join(self.parts()), status=status, headers=headers)
        headers = {**headers, hdrs.CONTENT_LENGTH: str(self.size_bytes)}
        return web.Response(body=self._parts_in_slices(user), status=status, headers=headers)

    async def _parts_in_slices(self, user: str) -> AsyncIterator[bytes]:
        # Writing never waits for a client that reads as fast.
        slicer = TimeSlicer(user)
        for part in self.parts():
            yield part
            await slicer.step()
