"""HTTP response bodies that are built and sent in parts.

Joining or writing 100 MB at once would block the node's event loop for 150 ms.
"""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from itertools import chain

from aiohttp import hdrs, web

from coordinator.work.steps import TimeSlicer

PART_SIZE_BYTES = 256 * 1024
WHOLE_SIZE_BYTES_MAX = 1024 * 1024
"""A larger body is sent in parts, which also avoids keeping a full copy in memory for each slow client."""


class Body:
    """A body that is made once, and sent to any number of clients."""

    __slots__ = ("_last", "_last_size_bytes", "_parts", "_shares", "size_bytes")

    def __init__(self, *pieces: bytes, shares: bool = False) -> None:
        """Creates a body that begins with `pieces`.

        Set `shares` if other objects, such as a cache, keep the pieces in memory anyway. The body then only refers to
        them, and joins them while it is being sent, instead of storing a joined copy.
        """
        self._shares = shares
        self._parts: list[Sequence[bytes]] = []
        self._last: list[bytes] = []
        self.size_bytes = self._last_size_bytes = 0
        self.add(*pieces)

    def add(self, *pieces: bytes) -> None:
        """Appends byte strings to the body."""
        size_bytes = sum(map(len, pieces))
        self._last += pieces
        self._last_size_bytes += size_bytes
        self.size_bytes += size_bytes
        if self._last_size_bytes >= PART_SIZE_BYTES:
            self.end_part()

    def end_part(self) -> None:
        """Groups the pieces that were added since the last part into a new part, which is sent in one write.

        Call this after the last piece; otherwise the pieces of the last part are joined again for each client.
        """
        if self._last:
            # Use a tuple: the garbage collector soon stops tracking a tuple of bytes, but never a list.
            self._parts.append(tuple(self._last) if self._shares else (b"".join(self._last),))
            self._last, self._last_size_bytes = [], 0

    def parts(self) -> Iterator[bytes]:
        """Yields the content of the body, one part at a time."""
        return filter(None, map(b"".join, chain(self._parts, [self._last])))

    def response(self, user: str, headers: Mapping[str, str], status: int = 200) -> web.Response:
        """Returns a response with this body. The event loop time for sending a large body is charged to `user`."""
        if self.size_bytes <= WHOLE_SIZE_BYTES_MAX:
            return web.Response(body=b"".join(self.parts()), status=status, headers=headers)
        headers = {**headers, hdrs.CONTENT_LENGTH: str(self.size_bytes)}
        return web.Response(body=self._parts_in_slices(user), status=status, headers=headers)

    async def _parts_in_slices(self, user: str) -> AsyncIterator[bytes]:
        # If the client reads quickly, writing a part never has to wait. So yield to the event loop explicitly.
        slicer = TimeSlicer(user)
        for part in self.parts():
            yield part
            await slicer.step()
