"""Health checks over HTTP."""

from __future__ import annotations

import asyncio
import dataclasses
from functools import partial

import aiohttp
import msgspec
from yarl import URL

from coordinator.checks.response_head import HEAD_BYTES_MAX, TolerantHandler
from coordinator.net.outbound.resolver import Address
from coordinator.net.outbound.tls import client_context
from coordinator_common.check_definitions import HttpTarget

USER_AGENT = "coordinator-check"
REDIRECTS = (301, 302, 303, 307, 308)
REDIRECTS_MAX = 10


class Warned(str):
    """The note of a check that passed with a warning."""

    __slots__ = ()


def explain(error: aiohttp.ClientError | ValueError) -> str:
    """Returns why a request failed. Raises the error if there was no connection: another address may work."""
    match error:
        case aiohttp.ClientConnectorCertificateError():
            return f"the certificate is not valid: {error.certificate_error}"
        case aiohttp.ClientSSLError():
            return f"TLS failed: {error.strerror or error}"
        case aiohttp.ClientOSError():
            raise error
        case aiohttp.ClientResponseError():
            # Further lines quote the response.
            reason = (error.message.splitlines() or [""])[0].rstrip(":")
            return f"no answer in HTTP: {reason}"
    return f"no answer in HTTP: {error or type(error).__name__}"


def _redirected(target: HttpTarget, response: aiohttp.ClientResponse) -> HttpTarget | None:
    """Returns where a response redirects to; None if it doesn't, or to another host. Raises ValueError."""
    if response.status not in REDIRECTS or "Location" not in response.headers:
        return None
    asked = URL(f"{response.url.scheme}://{target.authority}{target.path}", encoded=True)
    url = asked.join(URL(response.headers["Location"]))
    if url.scheme not in ("http", "https") or url.host != asked.host or not url.port:
        return None
    moved = msgspec.structs.replace(
        target, tls=url.scheme == "https", port=url.port, path=url.raw_path_qs
    )
    if response.status < 307 and target.method != "HEAD":
        return msgspec.structs.replace(moved, method="GET", body="")
    return moved


class HttpProbe:
    """Sends one request for each run, over a new connection. aiohttp repeats an idempotent one once if that breaks."""

    def __init__(self, body_bytes_max: int) -> None:
        self._body_bytes_max = body_bytes_max
        self._session: aiohttp.ClientSession | None = None

    def _open(self) -> aiohttp.ClientSession:
        if self._session is None:
            # No limits here: the runner limits how many checks run at the same time, and the prober how long they take.
            connector = aiohttp.TCPConnector(limit=0, force_close=True, use_dns_cache=False)
            # aiohttp has no public way to choose the protocol.
            connector._factory = partial(TolerantHandler, loop=asyncio.get_running_loop())  # type: ignore[assignment]  # a subclass
            self._session = aiohttp.ClientSession(
                connector=connector,
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=None),
                headers={"User-Agent": USER_AGENT, "Accept": "*/*", "Accept-Encoding": "identity"},
                auto_decompress=False,
                trust_env=False,
                max_field_size=HEAD_BYTES_MAX,
            )
        return self._session

    async def probe(self, target: HttpTarget, address: Address) -> str | None:
        """Runs the check once; returns why it failed, or None if it passed. Raises OSError if it can't connect."""
        try:
            for _ in range(REDIRECTS_MAX + 1):
                async with await self._request(target, address) as response:
                    moved = _redirected(target, response) if target.redirects else None
                    if moved is None:
                        return await self._evaluate(target, response)
                target, address = moved, dataclasses.replace(address, port=moved.port)
        except (aiohttp.ClientError, ValueError) as error:
            return f"{address}: {explain(error)}"
        return f"more than {REDIRECTS_MAX} redirects"

    async def _request(self, target: HttpTarget, address: Address) -> aiohttp.ClientResponse:
        return await self._open().request(
            target.method,
            # The address that was found to be allowed; the name may have another one by now.
            URL(f"{'https' if target.tls else 'http'}://{address}{target.path}", encoded=True),
            headers={"Host": target.authority, **dict(target.headers)},
            data=target.body.encode() or None,
            allow_redirects=False,
            ssl=await client_context(verify=target.tls_verify) if target.tls else True,
            server_hostname=(target.server_name or target.host) if target.tls else None,
        )

    async def _evaluate(self, target: HttpTarget, response: aiohttp.ClientResponse) -> str | None:
        if response.status == target.warning_status:
            return Warned(f"status {response.status}")
        if not target.expects(response.status):
            return f"status {response.status}, not {target.status}"
        if not target.body_contains:
            return None
        expected = target.body_contains.encode()
        body = b""
        while expected not in body and len(body) < self._body_bytes_max:
            chunk = await response.content.read(self._body_bytes_max - len(body))
            if not chunk:
                break
            body += chunk
        if expected in body:
            return None
        return (
            f"status {response.status}, but the body does not contain {target.body_contains[:64]!r}"
        )

    async def close(self) -> None:
        """Closes all connections."""
        if self._session is not None:
            await self._session.close()
