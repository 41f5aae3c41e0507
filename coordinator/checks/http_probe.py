"""Health checks over HTTP."""

from __future__ import annotations

import aiohttp
from yarl import URL

from coordinator.catalog.check_definitions import HttpTarget
from coordinator.net.outbound.resolver import Address

USER_AGENT = "coordinator-check"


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


class HttpProbe:
    """Sends one request for each run, over a new connection."""

    def __init__(self, body_bytes_max: int) -> None:
        self._body_bytes_max = body_bytes_max
        self._session: aiohttp.ClientSession | None = None

    def _open(self) -> aiohttp.ClientSession:
        if self._session is None:
            # No limits here: the runner limits how many checks run at the same time, and the prober how long they take.
            connector = aiohttp.TCPConnector(limit=0, force_close=True, use_dns_cache=False)
            self._session = aiohttp.ClientSession(
                connector=connector,
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=None),
                headers={"User-Agent": USER_AGENT, "Accept": "*/*", "Accept-Encoding": "identity"},
                auto_decompress=False,
                trust_env=False,
            )
        return self._session

    async def probe(self, target: HttpTarget, address: Address) -> str | None:
        """Runs the check once; returns why it failed, or None if it passed. Raises OSError if it can't connect."""
        scheme = "https" if target.tls else "http"
        try:
            async with self._open().request(
                target.method,
                # The address that was found to be allowed; the name may have another one by now.
                URL(f"{scheme}://{address}{target.path}", encoded=True),
                headers={"Host": target.authority, **dict(target.headers)},
                allow_redirects=False,
                ssl=target.tls_verify,
                server_hostname=target.host if target.tls else None,
            ) as response:
                return await self._evaluate(target, response)
        except (aiohttp.ClientError, ValueError) as error:
            return f"{address}: {explain(error)}"

    async def _evaluate(self, target: HttpTarget, response: aiohttp.ClientResponse) -> str | None:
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
