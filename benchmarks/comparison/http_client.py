"""A minimal client of HTTP/1.1, which takes a fraction of the CPU time of a complete one."""

import asyncio
import gzip
import re
from typing import NamedTuple

_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)")
BUFFER_BYTES = 2**20


class Response(NamedTuple):
    """A response that was read to its end."""

    head: bytes
    """The status line and the headers, in lower case."""
    body: bytes

    @property
    def content(self) -> bytes:
        """The body, decompressed."""
        return gzip.decompress(self.body) if b"content-encoding: gzip" in self.head else self.body


class Connection:
    """One connection, with one request at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def open(cls, address: str) -> Connection:
        host, _, port = address.rpartition(":")
        return cls(*await asyncio.open_connection(host, int(port), limit=BUFFER_BYTES))

    def close(self) -> None:
        self._writer.close()

    async def ask(self, method: str, path: str, body: bytes = b"") -> Response:
        """Sends a request. Raises RuntimeError unless it succeeds."""
        self.send(method, path, body)
        return await self.receive()

    def send(
        self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None
    ) -> None:
        more = "".join(f"{name}: {value}\r\n" for name, value in headers.items()) if headers else ""
        head = (
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nAccept: application/json\r\nAccept-Encoding: gzip\r\n"
            f"{more}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        self._writer.write(head.encode() + body)

    async def receive(self) -> Response:
        head = (await self._reader.readuntil(b"\r\n\r\n")).lower()
        body = b""
        if length := _LENGTH.search(head):
            body = await self._reader.readexactly(int(length[1]))
        elif b"chunked" in head:
            body = await self._read_chunks()
        if not head.startswith(b"http/1.1 2"):
            raise RuntimeError(f"a request failed: {head[:40]!r} {body[:200]!r}")
        return Response(head, body)

    async def _read_chunks(self) -> bytes:
        chunks = []
        while size := int(await self._reader.readline(), 16):
            chunks.append((await self._reader.readexactly(size + 2))[:-2])
        await self._reader.readline()
        return b"".join(chunks)
