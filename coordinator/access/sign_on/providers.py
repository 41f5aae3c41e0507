"""Talks to OpenID Connect providers, and caches their metadata and keys.

Only the logins that need a provider wait for it. They wait outside the login queue, and share one request.
"""

import asyncio
import ipaddress
import math
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Annotated, Any

import msgspec
lazy import aiohttp
lazy from yarl import URL

from coordinator.access.sign_on import jwts
from coordinator.errors import RequestError, Status
from coordinator.net.outbound.tls import client_context, context_for_authorities
lazy from coordinator.net.outbound.connector import connector

TIMEOUT_S = 4.0
ANSWER_SIZE_BYTES_MAX = 512 * 1024
FRESH_S = 300.0
"""How long metadata and keys are used. So a key that the provider withdraws is accepted for at most this long."""
INTERVAL_S = 2.0
"""The least time between two requests for one document, however many JWTs name unknown keys."""
KEYS_MAX = 200
DOCUMENTS_MAX = 1_000
_CHECK_ISSUER = "Check the configured issuer"


class Metadata(msgspec.Struct, frozen=True):
    """What a provider says about itself (OpenID Connect Discovery, section 3). One for CI jobs has no endpoints."""

    issuer: str
    jwks_uri: str
    authorization_endpoint: str = ""
    token_endpoint: str = ""
    device_authorization_endpoint: str = ""
    userinfo_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)
    authorization_response_iss_parameter_supported: bool = False


class _KeySet(msgspec.Struct):
    keys: Annotated[list[dict[str, Any]], msgspec.Meta(max_length=KEYS_MAX)]


class KeySource(msgspec.Struct, frozen=True, kw_only=True):
    """Where the keys of JWTs come from: from an issuer's metadata, from the URL of a key set, or from `keys`."""

    issuer: str = ""
    url: str = ""
    keys: tuple[str, ...] = ()
    ca: str = ""


def is_loopback(url: str) -> bool:
    host = URL(url).host or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def check_url(url: str, *, loopback: bool = True) -> None:
    """Raises ValueError unless a URL uses TLS or, if `loopback` allows that, stays on this machine."""
    parsed = URL(url)
    if not parsed.host or "@" in parsed.raw_authority or "#" in url or not url.isprintable():
        raise ValueError("must be a URL with a host, and without a user or a fragment")
    if parsed.scheme != "https" and not (parsed.scheme == "http" and loopback and is_loopback(url)):
        raise ValueError("must begin with https://, because only loopback is safe without TLS")


def unavailable(url: str, why: str, cure: str = "Try again later") -> RequestError:
    """Returns the error for a provider that gives no usable answer."""
    return RequestError(
        Status.UNAVAILABLE,
        "PROVIDER_UNAVAILABLE",
        f"the provider gave no usable answer at {url}: {why[:300]}. {cure}",
        {"applied": "no"},
    )


async def request(
    url: str, ca: str, form: Mapping[str, str] | None = None, authorization: str = ""
) -> tuple[int, bytes]:
    """Gets a URL, or posts a form to it, and returns the status and the body. Raises RequestError.

    It follows no redirect, because that could take a code or a secret elsewhere, or leave TLS.
    """
    headers = {"Accept": "application/json", "Accept-Encoding": "identity"}
    headers |= {"Authorization": authorization} if authorization else {}
    try:
        check_url(url)
        tls: ssl.SSLContext | bool = True
        if URL(url).scheme == "https":
            tls = await (asyncio.to_thread(context_for_authorities, ca) if ca else client_context())
        async with (
            asyncio.timeout(TIMEOUT_S),
            aiohttp.ClientSession(connector=connector(ssl=tls), auto_decompress=False) as session,
            session.request(
                "GET" if form is None else "POST",
                url,
                data=form,
                headers=headers,
                allow_redirects=False,
            ) as response,
        ):
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if len(body) > ANSWER_SIZE_BYTES_MAX:
                    raise ValueError(f"it has more than {ANSWER_SIZE_BYTES_MAX} bytes")
            return response.status, bytes(body)
    except TimeoutError:
        raise unavailable(url, f"it took more than {TIMEOUT_S:g} s") from None
    except aiohttp.ClientConnectorCertificateError as error:
        why = getattr(error.certificate_error, "verify_message", "").rstrip(".")
        cure = "Check that certificate, and the configured CA, which is `ca` in sign_on"
        raise unavailable(url, f"its certificate is not trusted: {why}", cure) from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise unavailable(url, str(error) or type(error).__name__) from None


def decoded[ValueT](url: str, status: int, body: bytes, kind: type[ValueT]) -> ValueT:
    """Returns the JSON of an answer. Raises RequestError."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise unavailable(url, f"HTTP status {status}, {error}") from None


@dataclass
class _Document:
    value: Any = None
    fetched_s: float = -math.inf
    """When the request that brought `value` began."""
    tried_s: float = -math.inf
    fetch: asyncio.Task[RequestError | None] | None = None


class Providers:
    """A node's knowledge of the providers that root has configured. All methods raise RequestError if one is down."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        """`now_s` is the cluster's clock."""
        self._now_s = now_s
        self._documents: dict[tuple[str, str, type], _Document] = {}

    async def metadata(self, issuer: str, ca: str, *, endpoints: bool = False) -> Metadata:
        """Returns an issuer's metadata. Its `jwks_uri` is safe to use, and with `endpoints` all its URLs are.

        Issuers of Kubernetes, which sign nobody on, have a URN in place of an endpoint.
        """
        url = issuer.removesuffix("/") + "/.well-known/openid-configuration"
        found = await self._get(url, ca, Metadata)
        if found.issuer != issuer:
            raise unavailable(
                url, f"it calls its issuer {found.issuer!r}, and not {issuer!r}", _CHECK_ISSUER
            )
        for name, value in msgspec.structs.asdict(found).items():
            try:
                if name == "jwks_uri" or (endpoints and name.endswith("_endpoint") and value):
                    check_url(value, loopback=is_loopback(issuer))
            except ValueError as error:
                raise unavailable(url, f"its {name} {error}") from None
        return found

    async def verified(
        self, token: str, source: KeySource, expected: jwts.Expected
    ) -> dict[str, Any]:
        """Returns the claims of a JWT. Raises InvalidJwtError."""
        began_s = asyncio.get_running_loop().time()

        async def verify(since_s: float) -> dict[str, Any]:
            keys: list[jwts.Key] = [*source.keys]
            if not keys:
                url = source.url or (await self.metadata(source.issuer, source.ca)).jwks_uri
                keys += (await self._get(url, source.ca, _KeySet, since_s)).keys
            return await asyncio.to_thread(jwts.verified, token, keys, expected, self._now_s())

        try:
            return await verify(-math.inf)
        except jwts.UnknownKeyError:
            return await verify(began_s)  # The provider may have a new key.

    async def _get[ValueT](
        self, url: str, ca: str, kind: type[ValueT], since_s: float = -math.inf
    ) -> ValueT:
        """Returns a document that is fresh, and was asked for at or after the loop's time `since_s`."""
        if len(self._documents) >= DOCUMENTS_MAX:
            self._documents.clear()
        document = self._documents.setdefault((url, ca, kind), _Document())
        since_s = max(since_s, asyncio.get_running_loop().time() - FRESH_S)
        while document.fetched_s < since_s:
            if document.fetch is None or document.fetch.done():
                document.fetch = asyncio.create_task(_fetch(document, url, ca, kind))
            if (error := await asyncio.shield(document.fetch)) is not None:
                raise error
        value: ValueT = document.value
        return value


async def _fetch(document: _Document, url: str, ca: str, kind: type) -> RequestError | None:
    """Updates a document. It returns its error, because all who have waited for it may be gone."""
    loop = asyncio.get_running_loop()
    await asyncio.sleep(max(document.tried_s + INTERVAL_S - loop.time(), 0))
    document.tried_s = loop.time()
    try:
        status, body = await request(url, ca)
        if status == 404 and kind is Metadata:
            return unavailable(url, "HTTP status 404", _CHECK_ISSUER)
        if status != 200:
            return unavailable(url, f"HTTP status {status}")
        document.value, document.fetched_s = decoded(url, status, body, kind), document.tried_s
    except RequestError as error:
        return error
    return None
