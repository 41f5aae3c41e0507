"""Serves `GET snapshot`: packs the cluster's snapshot as `state.bin` into the archive that Consul's clients expect."""

import asyncio
import hashlib
import tarfile
import zlib
from collections.abc import AsyncGenerator

import msgspec
from aiohttp import web

from coordinator.gateways.consul.calls import Call, Route
from coordinator.gateways.consul.saved_state import FORMAT_VERSION
from coordinator.http_framework.parts import send_parts
from coordinator.node.reads.snapshot_downloads import SnapshotDownload

CHUNK_SIZE_BYTES = 256 * 1024
_GZIP = 16 + zlib.MAX_WBITS


async def save(call: Call) -> web.StreamResponse:
    call.node.require_user()
    await call.read()
    async with call.node.save() as download:
        headers = {"X-Consul-Index": str(download.revision), "X-Consul-KnownLeader": "true"}
        headers |= {"X-Consul-LastContact": "0", "Content-Type": "application/x-gzip"}
        response = web.StreamResponse(headers=headers)
        parts = _archive(download, call.settings.consul_prefix)
        await send_parts(call, response, _compressed(parts))
    return response


async def _compressed(parts: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    gzip = zlib.compressobj(1, wbits=_GZIP)
    async for part in parts:
        if packed := await asyncio.to_thread(gzip.compress, part):
            yield packed
    yield gzip.flush()


async def _archive(download: SnapshotDownload, prefix: str) -> AsyncGenerator[bytes]:
    file, state = download.file, hashlib.sha256()
    about = {"Version": FORMAT_VERSION, "ID": f"coordinator-{download.revision}", "Size": file.size}
    meta = msgspec.json.encode(about | {"Index": file.index, "Term": file.term, "Prefix": prefix})
    yield _member("meta.json", meta) + _header("state.bin", file.size)
    for offset in range(0, file.size, CHUNK_SIZE_BYTES):
        chunk = await file.read(offset, CHUNK_SIZE_BYTES)
        await asyncio.to_thread(state.update, chunk)
        yield chunk
    sums = f"{hashlib.sha256(meta).hexdigest()}  meta.json\n{state.hexdigest()}  state.bin\n"
    yield _padding(file.size) + _member("SHA256SUMS", sums.encode()) + bytes(2 * tarfile.BLOCKSIZE)


def _header(name: str, size: int) -> bytes:
    header = tarfile.TarInfo(name)
    header.size, header.mode = size, 0o600
    return header.tobuf()


def _padding(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)


def _member(name: str, content: bytes) -> bytes:
    return _header(name, len(content)) + content + _padding(len(content))


ROUTES = (Route("GET", "snapshot", save),)
