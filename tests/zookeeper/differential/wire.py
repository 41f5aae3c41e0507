"""A client that decodes every byte of ZooKeeper's replies and events, and keeps them in their order."""

import asyncio
import struct
from typing import Any, NamedTuple

from coordinator.gateways.zookeeper.jute import Reader
from coordinator.gateways.zookeeper.protocol import EVENT_XID, Op
from coordinator.state.results import Stat
from tests.zookeeper import messages
from tests.zookeeper.messages import Body


class Reply(NamedTuple):
    error: int
    body: Any


class Event(NamedTuple):
    type: int
    state: int
    path: bytes
    zxid: int


class Session:
    """A session, over one connection at a time."""

    def __init__(self, timeout_ms: int, event_zxids: bool) -> None:
        """`event_zxids` says whether to keep the zxids of events, which ZooKeeper sends since 3.9."""
        self._event_zxids = event_zxids
        self.id = self.zxid = 0
        self._timeout_ms = timeout_ms
        self._password = bytes(16)
        self._xid = 0
        self._writer: asyncio.StreamWriter | None = None

    @property
    def connected(self) -> bool:
        return self._writer is not None

    async def connect(self, address: str) -> int:
        """Opens or resumes the session; returns its timeout, which is 0 if it has ended."""
        self.disconnect()
        host, _, port = address.rpartition(":")
        self._reader, self._writer = await asyncio.open_connection(host, int(port))
        self._writer.write(messages.connect(self._timeout_ms, self.id, self._password, self.zxid))
        reply = await self._frame()
        version, timeout_ms = reply.int32(), reply.int32()
        id, password, read_only = reply.int64(), reply.string(), reply.boolean()
        assert (version, len(password), read_only, reply.left) == (0, 16, False, 0)
        assert id == (self.id or id if timeout_ms else 0)
        if timeout_ms:
            self.id, self._password = id, password
        return timeout_ms

    def disconnect(self) -> None:
        if self._writer is not None:
            self._writer.close()
            self._writer = None

    async def ask(self, *requests: Body) -> list[Reply | Event]:
        """Sends requests at once; returns their replies, and the events that arrive before the last one."""
        first, self._xid = self._xid + 1, self._xid + len(requests)
        frames = (messages.request(xid, *request) for xid, request in enumerate(requests, first))
        self._writer.write(b"".join(frames))
        received: list[Reply | Event] = []
        for expected, (op, _) in enumerate(requests, first):
            while True:
                frame = await self._frame()
                xid, zxid, error = frame.int32(), frame.int64(), frame.int32()
                if xid != EVENT_XID:
                    break
                zxid = zxid if self._event_zxids else -1
                received.append(Event(frame.int32(), frame.int32(), frame.string(), zxid))
                assert not error and not frame.left
            assert xid == expected, "the replies are out of order"
            reply = Reply(error, None if error else _body(op, frame))
            assert not frame.left, f"bytes after the reply to {op}"
            if op != Op.AUTH:
                assert zxid >= max([self.zxid, *zxids_in(reply)]), "the zxid went back"
                self.zxid = zxid
            received.append(reply)
        return received

    async def _frame(self) -> Reader:
        (size,) = struct.unpack("!i", await self._reader.readexactly(4))
        return Reader(await self._reader.readexactly(size))


def zxids_in(value: Any) -> list[int]:
    """Returns all zxids in replies and events."""
    if isinstance(value, Stat):
        return [value.czxid, value.mzxid, value.pzxid]
    if isinstance(value, Event):
        return [value.zxid]
    if isinstance(value, list | tuple):
        return [zxid for each in value for zxid in zxids_in(each)]
    return []


def _stat(frame: Reader) -> Stat:
    return Stat(*[frame.int64() if size == "q" else frame.int32() for size in "qqqqiiiqiiq"])


def _names(frame: Reader) -> list[bytes]:
    return sorted(frame.vector(Reader.string))


def _acl(frame: Reader) -> list:
    """Reads an ACL and sorts it, because ZooKeeper replaces `auth` with identities in no particular order."""
    return sorted(frame.vector(lambda entry: (entry.int32(), entry.string(), entry.string())))


def _identities(frame: Reader) -> list:
    return sorted(frame.vector(lambda entry: (entry.string(), entry.string())))


def _parts(frame: Reader) -> list:
    parts = []
    while True:
        op, done, error = frame.int32(), frame.boolean(), frame.int32()
        if done:
            return parts
        parts.append((op, error, _body(op, frame)))


_FIELDS = {
    -1: (Reader.int32,),
    Op.CREATE: (Reader.string,),
    Op.CREATE2: (Reader.string, _stat),
    Op.CREATE_CONTAINER: (Reader.string, _stat),
    Op.CREATE_TTL: (Reader.string, _stat),
    Op.EXISTS: (_stat,),
    Op.GET_DATA: (Reader.buffer, _stat),
    Op.SET_DATA: (_stat,),
    Op.GET_ACL: (_acl, _stat),
    Op.SET_ACL: (_stat,),
    Op.GET_CHILDREN: (_names,),
    Op.GET_CHILDREN2: (_names, _stat),
    Op.SYNC: (Reader.string,),
    Op.MULTI: (_parts,),
    Op.MULTI_READ: (_parts,),
    Op.GET_EPHEMERALS: (_names,),
    Op.GET_ALL_CHILDREN_NUMBER: (Reader.int32,),
    Op.ADD_WATCH: (Reader.int32,),
    Op.WHO_AM_I: (_identities,),
}


def _body(op: int, frame: Reader) -> tuple:
    return tuple(field(frame) for field in _FIELDS.get(op, ()))
