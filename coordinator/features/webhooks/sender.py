"""Sends the requests of a webhook, signed as in Standard Webhooks 1.0 (https://www.standardwebhooks.com).

The host is resolved and checked by `Resolver`, and the connection goes to one of the addresses that it returned.
Redirects are not followed, and proxies in the environment are ignored, because both would lead to unchecked addresses.
"""

import asyncio
import base64
import errno
import hashlib
import hmac
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC
from email.utils import parsedate_to_datetime
from types import SimpleNamespace

import aiohttp
from yarl import URL

from coordinator.checks.dialer import ATTEMPTS_MAX, Dialer, NotRun
from coordinator.checks.http_probe import explain
from coordinator.checks.probes import one_line
from coordinator.features.webhooks.definitions import Sent
from coordinator.features.webhooks.replies import Connector, body_of
from coordinator.features.webhooks.requests import Request
from coordinator.net.outbound.resolver import Address, Outside, Resolver, Unreachable
from coordinator.net.outbound.tls import client_context
from coordinator_common.services.check_definitions import HttpTarget

USER_AGENT = "coordinator-webhook"
KEEP_ALIVE_S = 2.0
"""How long an idle connection is kept.

The time is shorter than servers' idle timeouts, so that a server does not close the connection just as a request
arrives.
"""


@dataclass(eq=False)
class NotDelivered(Exception):
    """The target did not accept a request; the message says why."""

    message: str
    status: int = 0
    """The HTTP status of the answer, or 0 if there was no answer."""
    retry_after_s: float = 0.0
    """The delay that the target asked for with `Retry-After`. It may be infinite."""
    timed_out: bool = False
    """Whether the request was sent but timed out, either on this node or as reported by status 408 or 504."""
    dropped: bool = False
    """Whether the target was reached, but ended the connection without an answer."""
    unreached: bool = False
    """Whether the target's host neither accepted nor refused a connection, so that the network may be at fault."""

    def __post_init__(self) -> None:
        super().__init__(self.message)
        self.too_large = self.status == 413
        self.timed_out |= self.status in (408, 504)

    @property
    def may_be_size(self) -> bool:
        """Whether a smaller request might succeed. Some frameworks answer a large body with 400 or 500."""
        return self.too_large or self.timed_out or self.dropped or self.status in (400, 500)


def retry_after_s(headers: Mapping[str, str]) -> float:
    """Returns the delay in the `Retry-After` header (RFC 9110, section 10.2.3), or 0 if it is missing or invalid."""
    value = headers.get("Retry-After", "").strip()
    if value.isascii() and value.isdigit():
        return float(value)
    until = _read_date(value)
    # `Retry-After` is a date by the target's clock, which may differ from ours. So compare it with the `Date` header.
    now = _read_date(headers.get("Date", "")) or time.time()
    return 0.0 if until is None else max(until - now, 0.0)


def _read_date(text: str) -> float | None:
    try:
        date = parsedate_to_datetime(text)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
    except ValueError, OverflowError, IndexError:
        return None


def sign(key: bytes, id: str, timestamp: int, body: bytes) -> str:
    """Returns the signature of a request."""
    signed = hmac.digest(key, f"{id}.{timestamp}.".encode() + body, hashlib.sha256)
    return "v1," + base64.b64encode(signed).decode()


class Sender:
    """The connection to one target. `key` signs the requests, and `now_s` returns the time for their timestamps."""

    def __init__(
        self,
        target: HttpTarget,
        key: bytes,
        resolver: Resolver,
        timeout_s: float,
        now_s: Callable[[], float] = time.time,
        connect_s: float | None = None,
    ) -> None:
        self.answer = b""
        """The start of the body of the last 2xx answer. It is empty if that body did not end in time."""
        self._connect_s = connect_s
        self._now_s = now_s
        self._target = target
        self._key = key
        self._resolver = resolver
        self._timeout_s = timeout_s
        self._session: aiohttp.ClientSession | None = None
        self._reached = False
        """Whether the current request has got a connection."""
        self._accepted = 0
        """The 2xx status of the current request, or 0 before it has got one."""

    async def _note_reached(self, *_: object) -> None:
        self._reached = True

    def _open(self) -> aiohttp.ClientSession:
        if self._session is None:
            trace = aiohttp.TraceConfig()
            trace.on_request_headers_sent.append(self._note_reached)
            trace.on_connection_create_end.append(_commit)
            trace.on_connection_reuseconn.append(_commit)
            self._session = aiohttp.ClientSession(
                connector=Connector(limit=ATTEMPTS_MAX, keepalive_timeout=KEEP_ALIVE_S),
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=self._connect_s),
                headers={
                    "User-Agent": USER_AGENT,
                    "Content-Type": "application/json",
                    "Accept-Encoding": "identity",
                },
                auto_decompress=False,
                trust_env=False,
                trace_configs=[trace],
            )
        return self._session

    async def attempt(self, request: Request) -> tuple[Sent, NotDelivered | None]:
        """Sends a request once. Returns a record of the attempt, and the error (None if the target accepted it)."""
        time_ms, began = int(self._now_s() * 1000), time.perf_counter()
        try:
            status, error, failure = await self.send(request.id, request.body), "", None
        except NotDelivered as refusal:
            status, error, failure = refusal.status, str(refusal), refusal
        duration_ms = round((time.perf_counter() - began) * 1000)
        return Sent(time_ms, max(request.revision, 0), 1, duration_ms, status, error), failure

    async def send(self, id: str, body: bytes) -> int:
        """Sends a request, and returns the target's 2xx status. Raises NotDelivered for any other outcome.

        `id` must stay the same if the request is repeated.
        """
        self._reached, self._accepted, self.answer = False, 0, b""
        ends_at = asyncio.get_running_loop().time() + self._timeout_s
        # A request that the target's former address accepts is lost, so the sender waits for a slow lookup.
        dialer, target = Dialer(self._resolver, ends_at, loopback=True, patient=True), self._target
        try:
            return await dialer.dial(
                target.host, target.port, lambda at: self._post(dialer, at, id, body)
            )
        except TimeoutError:
            if self._accepted:
                return self._accepted
            raise NotDelivered(
                f"no answer within {round(self._timeout_s, 2):g} s",
                timed_out=self._reached,
                unreached=not self._reached,
            ) from None
        except (Unreachable, NotRun) as error:
            refused = getattr(error.__cause__, "errno", None) == errno.ECONNREFUSED
            unreached = not (self._reached or refused or isinstance(error, Outside))
            raise NotDelivered(
                one_line(str(error)), dropped=self._reached, unreached=unreached
            ) from None

    async def _post(self, dialer: Dialer, address: Address, id: str, body: bytes) -> int:
        """Posts to one address, and returns the 2xx status.

        Raises NotDelivered, or OSError if there was no connection.
        """
        target, now = self._target, int(self._now_s())
        try:
            async with self._open().post(
                URL(f"{'https' if target.tls else 'http'}://{address}{target.path}", encoded=True),
                data=body,
                headers={
                    "Host": target.authority,
                    "webhook-id": id,
                    "webhook-timestamp": str(now),
                    "webhook-signature": sign(self._key, id, now, body),
                },
                allow_redirects=False,
                trace_request_ctx={"dialer": dialer},
                ssl=await client_context() if target.tls else True,
                server_hostname=target.host if target.tls else None,
            ) as response:
                if not 200 <= (status := response.status) < 300:
                    raise NotDelivered(f"status {status}", status, retry_after_s(response.headers))
                self._accepted = status
                self.answer = await body_of(response)
                return status
        except (aiohttp.ClientError, ValueError) as error:
            raise NotDelivered(
                one_line(f"{address}: {explain(error)}"), dropped=self._reached
            ) from None

    async def close(self) -> None:
        """Closes the connection."""
        if self._session is not None:
            await self._session.close()


async def _commit(_: object, trace: SimpleNamespace, __: object) -> None:
    """Called once a request has a connection, so that no other address gets the request too."""
    trace.trace_request_ctx["dialer"].commit()
