"""Sends a new login token on each stream of a subscription before the stream's token expires.

A node ends a stream whose token has expired. Watches and keep-alives then continue on a new stream without a loss, but
a subscription would miss the messages in between.
"""

from collections.abc import Callable

from coordinator_client import errors
from coordinator_client._async.core.login import Login
from coordinator_client._process import forks
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import CallFailed
from coordinator_client.pb import channel_pb2
from coordinator_common.logs import log as _log

SubscribeStream = io.Stream[channel_pb2.SubscribeRequest, channel_pb2.SubscribeResponse]


class TokenRenewal:
    """Renews the tokens of a client's subscriptions in the background, because the program may be busy elsewhere."""

    def __init__(self, login: Login, closed: io.Flag, timeout_s: float) -> None:
        self._login = login
        self._closed = closed
        self._timeout_s = timeout_s
        self._mutex = io.Mutex()
        self.restart_in_child()
        forks.register(self)

    def restart_in_child(self) -> None:
        """Forgets the parent's streams in a forked child (see `forks`)."""
        self._tokens: dict[SubscribeStream, str] = {}
        """The token that each stream has. A worker runs as long as there is an entry."""

    def add(self, stream: SubscribeStream, token: str, link_to: Callable[[str], io.Link]) -> None:
        """Renews the token of a stream until the stream ends. `link_to` returns the connection to an endpoint."""
        with self._mutex:
            if not self._tokens:
                io.LastingWorker(lambda: self._run(link_to), "coordinator-token-renewal")
            self._tokens[stream] = token

    async def _run(self, link_to: Callable[[str], io.Link]) -> None:
        while not await self._closed.wait(self._login.renewal_interval_s):
            with self._mutex:
                self._tokens = {
                    each: token for each, token in self._tokens.items() if not each.ended
                }
                if not (streams := list(self._tokens)):
                    return
            try:
                await self._login.renew(link_to(streams[-1].endpoint), self._timeout_s)
            except (CallFailed, errors.CoordinatorError) as error:
                _log.debug("the login was not renewed, and is tried again: %s", error)
            token = self._login.token
            for stream in streams:
                if token not in ("", self._tokens[stream]):
                    stream.send(channel_pb2.SubscribeRequest(token=token))
                    self._tokens[stream] = token
