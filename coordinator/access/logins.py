"""Passwords: hashed with argon2 on a thread, when one is set and at log-in only."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple, TypeVar

from coordinator.access import tokens
from coordinator.audit.entries import LOGIN, OK, Event, host_of, short
from coordinator.audit.log import Record
from coordinator.errors import RequestError, Status, too_large
from coordinator.net.rpc import CLIENT
from coordinator.node.interface import Node
from coordinator.settings.core import Limits, Timing
from coordinator.state.accounts import Accounts
from coordinator.state.model import User

ResultT = TypeVar("ResultT")

REMEMBERED_MAX = 10_000
"""Passwords that were right, and need not be hashed with argon2 again."""


def login_failed() -> RequestError:
    """Returns the error for a wrong name or password: the same for both, so that names can't be tried."""
    return RequestError(
        Status.UNAUTHENTICATED, "LOGIN_FAILED", "the user name or the password is wrong"
    )


def authentication_off() -> RequestError:
    """Returns the error for a log-in while there is nothing to log in to."""
    return RequestError(
        Status.FAILED_PRECONDITION, "AUTHENTICATION_OFF", "authentication is off: no log-in needed"
    )


# Imported when needed: it takes as long as a twentieth of a node's start, and most nodes never use it.


def _hash(password: str) -> str:
    import argon2

    # With more threads, log-ins would take all processors of a small machine, and not only one.
    return argon2.PasswordHasher(parallelism=1).hash(password)


def _matches(password_hash: str, password: str) -> bool:
    import argon2

    try:
        return argon2.PasswordHasher().verify(password_hash, password)
    except (argon2.exceptions.VerificationError, argon2.exceptions.InvalidHashError):
        return False


class _Login(NamedTuple):
    password_hash: str
    token: str


class Logins:
    """Hashes and checks passwords, a limited number at a time and per second."""

    def __init__(
        self, node: Node, limits: Limits, timing: Timing, record: Record = lambda event: None
    ) -> None:
        """`record`: writes to the audit log."""
        self._record = record
        self._node = node
        self._limits = limits
        self._ttl_ms = timing.token_ttl_ms
        # One thread: hashing takes some 200 ms of a processor and 64 MiB, and must leave room for the event loop.
        self._thread = ThreadPoolExecutor(1, "passwords")
        self._open = 0
        self._next_at = 0.0
        # Names and passwords that were right, hashed with a key that only this process has.
        self._key = secrets.token_bytes(32)
        self._remembered: dict[bytes, _Login] = {}
        self._verifier = tokens.TokenVerifier()
        # Takes as long to check as that of a user who exists.
        self._nobody = User("", "")

    async def hash(self, password: str) -> str:
        """Returns the hash of a new password. Raises RequestError if too many wait."""
        return await self._run(_hash, password)

    def check_size(self, password: str) -> None:
        """Raises RequestError if a password is too long."""
        size, size_max = len(password.encode()), self._limits.password_size_bytes_max
        if size > size_max:
            raise too_large("the size of the password in bytes", size, size_max)

    async def login_after_read(self, name: str, password: str, deadline: float) -> str:
        """Like `login`, after a linearizable read: this member may not know yet of the user or a new password."""
        self.check_size(password)
        await self._node.read(local=False, min_revision=0, deadline=deadline)
        return await self.login(name, password)

    async def login(self, name: str, password: str) -> str:
        """Returns a token. Raises RequestError."""
        result = "CANCELLED"
        try:
            token = await self._login(name, password)
            result = OK
            return token
        except RequestError as error:
            result = error.reason
            raise
        finally:
            client = host_of(CLIENT.get())
            self._record(Event(kind=LOGIN, user=short(name), client=client, result=result))

    async def _login(self, name: str, password: str) -> str:
        accounts = self._node.state.accounts
        if not accounts.enabled:
            raise authentication_off()
        user = accounts.user(name)
        if user is None or not user.password_hash:
            if not self._nobody.password_hash:
                self._nobody = User("", await self.hash(secrets.token_hex()))
            await self._run(_matches, self._nobody.password_hash, password)
            raise login_failed()
        proof = self._proof(name, password)
        last = self._remembered.get(proof)
        if last is None or last.password_hash != user.password_hash:
            if not await self._run(_matches, user.password_hash, password):
                raise login_failed()
            if len(self._remembered) >= REMEMBERED_MAX:
                self._remembered.clear()
        token = self._issue(user)
        self._remembered[proof] = _Login(user.password_hash, token)
        return token

    def last_token(self, name: str, password: str) -> str:
        """Returns the token of the last log-in with this password; empty: there is none that is still valid."""
        last = self._remembered.get(self._proof(name, password))
        accounts = self._node.state.accounts
        return last.token if last and self._verifier.user_of(accounts, last.token) == name else ""

    def _proof(self, name: str, password: str) -> bytes:
        return hmac.digest(self._key, f"{name}\0{password}".encode(), hashlib.sha256)

    def _issue(self, user: User) -> str:
        """Returns a token, unless the user has changed meanwhile."""
        accounts: Accounts = self._node.state.accounts
        now = accounts.user(user.name)
        if not accounts.enabled or now is None or now.epoch != user.epoch:
            raise login_failed()
        return tokens.issue(accounts, user.name, self._ttl_ms)

    async def _run(self, work: Callable[..., ResultT], *arguments: str) -> ResultT:
        """Runs work with a password on the thread, in its turn. Raises RequestError if too many wait."""
        if self._open >= self._limits.logins_max:
            raise RequestError(
                Status.RESOURCE_EXHAUSTED,
                "TOO_MANY_LOGINS",
                f"{self._open} log-ins are waiting; try again",
                {"limit": str(self._limits.logins_max), "applied": "no"},
            )
        loop = asyncio.get_running_loop()
        self._open += 1
        try:
            now = loop.time()
            self._next_at = max(self._next_at, now) + 1 / self._limits.logins_per_s_max
            await asyncio.sleep(self._next_at - now - 1 / self._limits.logins_per_s_max)
            return await loop.run_in_executor(self._thread, work, *arguments)
        finally:
            self._open -= 1

    def close(self) -> None:
        """Ends the thread."""
        self._thread.shutdown(wait=False, cancel_futures=True)
