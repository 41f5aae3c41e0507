"""Identifies the client of a TCP connection or of an HTTP request, and handles its login."""

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from coordinator.access.connection_watches import ConnectionWatches
from coordinator.access.control import AccessControl
from coordinator.access.tokens import hash_of_secret
from coordinator.access.user_catalog import UserCatalog
from coordinator.access.user_node import UserNode, login_required
from coordinator.errors import RequestError
from coordinator.net.rpc import Call

CATCH_UP_S = 1.0
"""How long a login waits for this member to catch up with changes to the accounts.

After that, the login uses the accounts that this member knows, so that clients can log in without a majority. If the
password turns out to be outdated, the client is disconnected.
"""

ExtraInfo = Callable[[str], Any]
"""`get_extra_info` of a transport or a request."""


@dataclass(frozen=True)
class NamedUser:
    """Implements `User`."""

    node: UserNode
    catalog: UserCatalog


class Client:
    """Implements `Caller`."""

    deadline: float | None = None

    def __init__(
        self,
        access: AccessControl,
        extra_info: ExtraInfo,
        *,
        token: str = "",
        user: Callable[[], str] | None = None,
        changed: Callable[[], None] = lambda: None,
    ) -> None:
        """See `Site.caller_of` for the argument `user`. `changed` is called after a login or logout."""
        self._access = access
        self._extra_info = extra_info
        self._token = token
        self._user = user
        self._changed = changed
        address = extra_info("peername")
        self.peer, self.port = address[:2] if isinstance(address, tuple) else ("", 0)
        self._node: UserNode | None = None
        """Access to the node with the client's rights, or None if the client is not identified yet or was refused."""
        self._claimed = False
        """Whether the client sent a password while authentication was off, so that the password was not checked."""
        self.known = False
        self.accepts_stale = False
        """Whether the client of an HTTP request has asked for stale data."""
        self._opened = ConnectionWatches()
        self._opened_as = ""
        """The user name that the client had when it was last identified."""

    @property
    def metadata(self) -> Mapping[str, str]:
        return {"token": self._token} if self._token else {}

    @property
    def peer_certificate(self) -> Mapping[str, Any] | None:
        return self._extra_info("peercert") or None

    @property
    def identified(self) -> bool:
        """Whether the client has been identified and was not refused."""
        return self._node is not None

    @property
    def node(self) -> UserNode:
        return self._node or self.identify()

    @property
    def catalog(self) -> UserCatalog:
        return self._access.catalog_of(self.node)

    def user_of(self, call: Call) -> str:
        """Returns the name of the client's user, or an empty string if it has no user. Raises RequestError."""
        return self._access.identify(call) if self._user is None else self._user()

    def check(self) -> None:
        self.user_of(self)

    def token_left_user(self) -> bool:
        """Returns whether the client's token has stopped belonging to the user that the client was identified as.

        That happens if the token now belongs to another user, or if the user was deleted.
        """
        node = self._node
        if node is None or not (self._token and node.user and node.state.accounts.enabled):
            return False
        accounts = node.state.accounts
        found = accounts.token_with(hash_of_secret(self._token))
        return accounts.user(node.user) is None if found is None else found[0] != node.user

    def identify(self) -> UserNode:
        """Determines the client's current user. Raises RequestError if the client is refused or its user is gone."""
        was_known, self.known, self._node = self.known, False, None
        node = self._access.node_of(self.user_of(self), self._opened)
        known = node.rights.root or node.state.accounts.user(node.user) is not None
        if not known and (self._claimed or (was_known and node.user)):
            # Either the client sent its password while authentication was off, or its user no longer has an account.
            # Refuse the client, so that its credentials are checked when it reconnects.
            raise login_required()
        self.known, self._node = known, node
        self._opened_as = node.user or self._opened_as
        return node

    async def log_in(self, user: str, password: str) -> None:
        if await self._prepare_login():
            self._access.logins.check_size(password)
            self._use(await self._access.logins.login(user, password, lasting=True))

    async def _prepare_login(self) -> bool:
        """Returns whether a login is needed. If so, first waits up to `CATCH_UP_S` for the latest accounts."""
        node = self.node
        if not node.state.accounts.enabled:
            self._claimed = True
            return False
        if not node.freshness.problem:
            deadline = asyncio.get_running_loop().time() + CATCH_UP_S
            with contextlib.suppress(RequestError):
                await node.read(local=False, min_revision=0, deadline=deadline)
        return True

    async def resume(self, user: str, password: str) -> None:
        """Like `log_in`, but reuses the last login's token, for clients that send a password with each request."""
        if token := self._access.logins.last_token(user, password):
            self._use(token)
        else:
            await self.log_in(user, password)

    def log_out(self) -> None:
        self._use("")

    def _use(self, token: str) -> None:
        self._token, self._claimed, self.known = token, False, False
        before, self._opened_as = self._opened_as, ""
        with contextlib.suppress(RequestError):
            self.identify()
        if before and before != self._opened_as:
            self._opened.end()
        self._changed()
