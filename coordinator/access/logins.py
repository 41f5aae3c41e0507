"""Checks logins and hashes passwords. Hashing (argon2) runs on a thread, only at login or when a password is set."""

import asyncio
import hashlib
import hmac
import math
import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

from coordinator.access import tokens
from coordinator.access.login_queue import LoginQueue, source_of
from coordinator.access.logouts import Logouts
from coordinator.access.sign_on.service import SignOn
from coordinator.audit.entries import LOGIN, OK, Event, host_of, short
from coordinator.audit.log import Record
from coordinator.errors import RequestError, Status, too_many_bytes
from coordinator.net.rpc import CLIENT
from coordinator.node.interface import Node
from coordinator.node.serving.failures import error_of
from coordinator.settings.core import Limits, Timing
from coordinator.state.accounts import PASSWORD_CHANGED
from coordinator.state.model import User

REMEMBERED_MAX = 10_000
"""The maximum number of correct passwords that are remembered, so that they need not be hashed with argon2 again."""
SUSPENDED_S = 1.0
"""How long after a wrong password all logins with the same user name and client address must wait in the queue."""
LASTING_MS = 100 * 365 * 86_400_000


def login_failed() -> RequestError:
    """Returns the error for a wrong name or password. It is the same for both, so it reveals no user names."""
    return RequestError(
        Status.UNAUTHENTICATED, "LOGIN_FAILED", "the user name or the password is wrong"
    )


def authentication_off() -> RequestError:
    """Returns the error for a login while authentication is off."""
    return RequestError(
        Status.FAILED_PRECONDITION, "AUTHENTICATION_OFF", "authentication is off: no login needed"
    )


# argon2 is imported only when needed, because the import adds about 5 % to a node's start, and most nodes never use it.


def hash_password(password: str) -> str:
    """Returns the hash under which a password is stored. Hashing is slow, so a node calls this on a thread."""
    import argon2

    # Use one thread, so that logins can't occupy all processors of a small machine.
    return argon2.PasswordHasher(parallelism=1).hash(password)


def _matches(password_hash: str, password: str) -> bool:
    import argon2

    try:
        return argon2.PasswordHasher().verify(password_hash, password)
    except argon2.exceptions.VerificationError, argon2.exceptions.InvalidHashError:
        return False


class _Login(NamedTuple):
    """The cached result of a successful password check."""

    epoch: int
    token: str
    """A token that does not expire. It is used internally for clients that send their password instead of a token."""


class Logins:
    """Hashes and checks passwords; see `LoginQueue` for the limits.

    A client that repeats a correct password from the same address skips the queue, because some clients send their
    password with each request. Others at that address could use this shortcut to guess passwords without limit, so a
    wrong password suspends the shortcut for `SUSPENDED_S`.
    """

    def __init__(
        self, node: Node, limits: Limits, timing: Timing, record: Record = lambda event: None
    ) -> None:
        """`record` writes to the audit log."""
        self._record = record
        self._node = node
        self._limits = limits
        self._ttl_ms = timing.token_ttl_ms
        # There is only one thread, because a hash takes about 200 ms of CPU time and 64 MiB, and the event loop must
        # not be starved.
        self._thread = ThreadPoolExecutor(1, "passwords")
        self.queue = LoginQueue(limits)
        self.logouts = Logouts(node, record)
        self.sign_on = SignOn(node, self.admit, record)
        self.suspensions = 0
        """How often the shortcut was suspended."""
        # Correct pairs of name and password are cached under an HMAC, whose key only this process has.
        self._key = secrets.token_bytes(32)
        self._remembered: dict[bytes, _Login] = {}
        self._familiar: dict[tuple[str, str], float] = {}
        """Maps each (user name, client address) that has logged in to the time from which it may skip the queue.

        A restart forgets these clients and their passwords, so each of them waits in the queue once more.
        """
        self._verifier = tokens.TokenVerifier(node.clock.now_ms)
        self._nobody = ""
        """A dummy hash that is checked for unknown users, so that their logins take as long as other logins."""

    async def hash(self, password: str) -> str:
        """Returns the hash of a new password. Raises RequestError if the login queue is full."""
        return await self.queue.run(_source(), "", partial(self._aside, hash_password, password))

    def check_size(self, password: str) -> None:
        """Raises RequestError if a password is too long."""
        size, size_max = len(password.encode()), self._limits.password_size_bytes_max
        if size > size_max:
            raise too_many_bytes("the size of the password", size, size_max)

    async def login_after_read(self, name: str, password: str, deadline: float) -> str:
        """Like `login`, but first does a linearizable read, in case this member lacks a new user or password."""
        self.check_size(password)
        await self._node.read(local=False, min_revision=0, deadline=deadline)
        return await self.login(name, password)

    async def login(
        self,
        name: str,
        password: str,
        *,
        lasting: bool = False,
        kind: tokens.Kind = tokens.Kind.NATIVE,
    ) -> str:
        """Checks a user's password, and returns a token. Raises RequestError.

        If `lasting` is true, the token does not expire, and the server uses it in place of the password. Such a token
        must not be given to the client.
        """
        with self._recorded(name):
            login = self._shortcut(name, password)
            if login is None:
                verify = partial(self._verify, name, password)
                recall = partial(self._recall, name, password)
                checked: _Login = await self.queue.run(_source(), name, verify, recall)
                login = checked
            token = self._issue(name, login.epoch, self._ttl_ms, kind)
            _make_room(self._familiar)
            self._familiar.setdefault((name, _source()), 0.0)
            return login.token if lasting else token

    async def login_with(self, name: str, proves: Callable[[User], bool]) -> str:
        """Logs a user in if the callback `proves` accepts the client's credentials. Returns a non-expiring token.

        `proves` is called on the event loop, so it must be quick. Raises RequestError if the login fails.
        """

        def recall() -> User | None:
            user = self._node.state.accounts.user(name)
            return user if user is not None and proves(user) else None

        async def refuse() -> User:
            raise login_failed()

        with self._recorded(name):
            user = await self.queue.run(_source(), name, refuse, recall)
            return self._issue(name, user.epoch, LASTING_MS)

    def token_after_change(self, name: str, password_hash: str) -> str:
        """Returns a token for a user who has just set this password. Raises RequestError if it is replaced already."""
        user = self._node.state.accounts.user(name)
        if user is None or user.password_hash != password_hash:
            raise error_of(PASSWORD_CHANGED)
        return self._issue(name, user.epoch, self._ttl_ms, tokens.Kind.NATIVE)

    async def take_turn(self, name: str) -> None:
        """Waits for a turn to check a JWT. Raises RequestError.

        The check itself runs outside the queue, so that passwords never wait for a provider.
        """
        await self.queue.run(_source(), name, partial(asyncio.sleep, 0))

    async def admit(self, name: str) -> None:
        """Takes a turn, and waits until this member is up to date. Raises RequestError if authentication is off."""
        await self.take_turn(name)
        await self._node.read(local=False, min_revision=0, deadline=self._node.timing.deadline())
        if not self._node.state.accounts.enabled:
            raise authentication_off()

    def last_token(self, name: str, password: str) -> str:
        """Returns the non-expiring token of this client's last login, or "" if the client must log in."""
        login = self._shortcut(name, password)
        return "" if login is None else login.token

    @contextmanager
    def _recorded(self, name: str) -> Iterator[None]:
        """Records the result of a login in the audit log.

        Raises RequestError at once if authentication is off, or if the name is too long to be a user's.
        """
        result = "CANCELLED"
        try:
            accounts = self._node.state.accounts
            if not accounts.enabled:
                raise authentication_off()
            if len(name) > self._limits.account_name_size_bytes_max and not accounts.user(name):
                raise login_failed()
            yield
            result = OK
        except RequestError as error:
            result = error.reason
            raise
        finally:
            client = host_of(CLIENT.get())
            # Only the names of existing users are logged. Any other name may be a token or a password in the wrong
            # place, as with `curl -u TOKEN:`.
            user = short(name) if self._node.state.accounts.user(name) else ""
            self._record(Event(kind=LOGIN, user=user, client=client, result=result))

    def _shortcut(self, name: str, password: str) -> _Login | None:
        """Like `_recall`, but returns None unless the client may skip the queue."""
        client, now = (name, _source()), asyncio.get_running_loop().time()
        if now < self._familiar.get(client, math.inf):
            return None
        login = self._recall(name, password)
        if login is None:
            self._familiar[client] = now + SUSPENDED_S
            self.suspensions += 1
        return login

    def _recall(self, name: str, password: str) -> _Login | None:
        """Returns the cached login for this name and password, or None if there is none that is still valid."""
        login = self._remembered.get(self._proof(name, password))
        accounts = self._node.state.accounts
        return login if login and self._verifier.user_of(accounts, login.token) == name else None

    async def _verify(self, name: str, password: str) -> _Login:
        """Checks a password with argon2, and remembers it if it is right. Raises RequestError."""
        user = self._node.state.accounts.user(name)
        if user is None or not user.password_hash:
            if self._nobody:
                await self._aside(_matches, self._nobody, password)
            else:
                self._nobody = await self._aside(hash_password, secrets.token_hex())
            raise login_failed()
        if not await self._aside(_matches, user.password_hash, password):
            raise login_failed()
        login = _Login(user.epoch, self._issue(name, user.epoch, LASTING_MS))
        _make_room(self._remembered)
        self._remembered[self._proof(name, password)] = login
        return login

    def _proof(self, name: str, password: str) -> bytes:
        # Prefix the name's length, so that different pairs of name and password never give the same input. A separator
        # would be ambiguous, because a name may contain any character.
        return hmac.digest(self._key, f"{len(name)} {name}{password}".encode(), hashlib.sha256)

    def _issue(
        self, name: str, epoch: int, ttl_ms: int, kind: tokens.Kind = tokens.Kind.INTERNAL
    ) -> str:
        """Returns a token. Raises RequestError if the user's credentials have changed since they were checked."""
        accounts = self._node.state.accounts
        user = accounts.user(name)
        if not accounts.enabled or user is None or user.epoch != epoch:
            raise login_failed()
        return tokens.issue(
            accounts,
            name,
            ttl_ms,
            self._node.clock.now_ms,
            kind=kind,
            revision=self._node.state.revision,
        )

    async def _aside[ResultT](self, work: Callable[..., ResultT], *arguments: str) -> ResultT:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *arguments)

    def close(self) -> None:
        """Stops the login queue and the hashing thread."""
        self.queue.close()
        self._thread.shutdown(wait=False, cancel_futures=True)


def _source() -> str:
    return source_of(host_of(CLIENT.get()))


def _make_room(cache: dict[Any, Any]) -> None:
    """Drops the oldest entry of a full cache."""
    if len(cache) >= REMEMBERED_MAX:
        del cache[next(iter(cache))]
