"""Ends the streams of users who were deleted, or whose password was changed.

A call is checked when it begins. But a stream can last for days, so its user is checked again after each change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from coordinator.errors import RequestError, permission_denied
from coordinator.net.rpc import ENDED_BY_SERVER, Call, DrainingStream
from coordinator.node.interface import Node

Identify = Callable[[Call], str]
"""Returns the user of a call, or raises RequestError."""
End = Callable[[RequestError], None]


class _OpenStream:
    """A stream, and how to end it."""

    __slots__ = ("call", "end", "ended", "identify")

    def __init__(self, call: Call, identify: Identify, end: End) -> None:
        self.call = call
        self.identify = identify
        self.end = end
        self.ended = False


class _User:
    """The open streams of one user."""

    __slots__ = ("epoch", "streams")

    def __init__(self, epoch: int | None) -> None:
        self.epoch = epoch
        """See `model.User`; None: there is no such user."""
        self.streams: dict[_OpenStream, None] = {}


class UserStreams:
    """The open streams of all users."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._users: dict[str, _User] = {}
        node.on_accounts_change(self._check)

    @contextmanager
    def checked(self, call: Call, identify: Identify, end: End | None = None) -> Iterator[None]:
        """Ends the block, which serves a stream, with RequestError when its user must not use it any more.

        `end`: called with the error instead.
        """
        name = identify(call)
        if not name:
            yield
            return
        task = asyncio.current_task()
        assert task is not None
        reason: RequestError | None = None

        def cancel(error: RequestError) -> None:
            nonlocal reason
            reason = error
            task.cancel(ENDED_BY_SERVER)

        stream = _OpenStream(call, identify, end or cancel)
        user = self._users.get(name)
        if user is None:
            user = self._users[name] = _User(self._epoch_of(name))
        user.streams[stream] = None
        try:
            yield
        except asyncio.CancelledError:
            if reason is None or task.uncancel():
                raise
            raise reason from None
        finally:
            del user.streams[stream]
            if not user.streams:
                del self._users[name]

    def _epoch_of(self, name: str) -> int | None:
        user = self._node.state.accounts.user(name)
        return None if user is None else user.epoch

    def _check(self) -> None:
        """Ends streams after a change of the accounts."""
        for name, user in self._users.items():
            epoch = self._epoch_of(name)
            if epoch != user.epoch:
                user.epoch = epoch
                for stream in user.streams:
                    error = None if stream.ended else self._refusal(stream, deleted=epoch is None)
                    if error is not None:
                        stream.ended = True
                        stream.end(error)

    def _refusal(self, stream: _OpenStream, *, deleted: bool) -> RequestError | None:
        """Returns why a stream must end; None: its user has a certificate, and needs no password."""
        try:
            stream.identify(stream.call)
        except RequestError as error:
            return error
        return permission_denied() if deleted and self._node.state.accounts.enabled else None


class EndingStream:
    """Implements `DrainingStream`. The handler also ends it when its user must not use it any more."""

    def __init__(self, stream: DrainingStream[Any, Any]) -> None:
        self._stream = stream
        self._end: asyncio.Future[RequestError] = asyncio.get_running_loop().create_future()
        # Called for each message, so they should cost no more than without this object.
        self.receive = stream.receive
        self.send = stream.send

    @property
    def peer(self) -> str:
        return self._stream.peer

    @property
    def metadata(self) -> Mapping[str, str]:
        return self._stream.metadata

    @property
    def peer_certificate(self) -> Mapping[str, Any] | None:
        return self._stream.peer_certificate

    @property
    def deadline(self) -> float | None:
        return self._stream.deadline

    def end(self, error: RequestError) -> None:
        """Lets `stopping` return an error."""
        self._end.set_result(error)

    async def stopping(self) -> RequestError:
        stopping = asyncio.ensure_future(self._stream.stopping())
        try:
            await asyncio.wait((stopping, self._end), return_when=asyncio.FIRST_COMPLETED)
            return (self._end if self._end.done() else stopping).result()
        finally:
            stopping.cancel()
