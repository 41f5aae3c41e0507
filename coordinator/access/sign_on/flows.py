"""Gets a person's ID token from the provider: by the authorization code flow, or by the device flow (RFC 8628).

No node remembers a sign-on that has begun. The client holds it, as a signed *attempt*, so any node can finish it. The
state, the nonce and the PKCE verifier (RFC 7636) are derived from the attempt with the cluster's secret. The attempt
never appears in a URL, so the provider's response is useless without the browser that began.
"""

import hashlib
import hmac
import secrets
from typing import Annotated, Any
from urllib.parse import parse_qsl, urlsplit

import msgspec
lazy from oauthlib import oauth2

from coordinator.access import tokens
from coordinator.access.sign_on.providers import unavailable
from coordinator.access.sign_on.service import Once, SignedOn, SignOn, refused
from coordinator.errors import RequestError, Status
from coordinator.node.interface import Node
from coordinator.state.sign_on.config import People

ATTEMPT_S_MAX = 1800
"""How long a person has to sign on at the provider."""
QUOTED_LENGTH_MAX = 300


class _Attempt(msgspec.Struct, frozen=True, array_like=True):
    id: bytes
    expires_ms: int
    detail: str
    """The redirect URI, or the device code."""

    @property
    def once(self) -> Once:
        return self.id, self.expires_ms


class DeviceCodes(msgspec.Struct, frozen=True):
    """The provider's device authorization response (RFC 8628, section 3.2)."""

    device_code: str
    user_code: str
    verification_uri: str
    expires_in: Annotated[int, msgspec.Meta(gt=0)]
    verification_uri_complete: str | None = None
    interval: int = 5


def _refused_by_provider(reply: dict[str, Any]) -> RequestError:
    """Returns the error for an error response of OAuth."""
    said = ": ".join(str(reply[name]) for name in ("error", "error_description") if reply.get(name))
    return refused(f"the provider has refused the sign-on: {said[:QUOTED_LENGTH_MAX]!r}")


def _unusable(what: str) -> RequestError:
    message = f"the provider {what}: ask the operator to check its client for this cluster"
    return RequestError(Status.FAILED_PRECONDITION, "PROVIDER_UNSUITABLE", message)


def _check_tokens(reply: dict[str, Any]) -> None:
    """Raises RequestError unless the reply of the token endpoint has an ID token."""
    if "error" in reply:
        raise _refused_by_provider(reply)
    if not isinstance(reply.get("id_token"), str):
        raise _unusable("has sent no ID token")


class Flows:
    """The steps of both flows, which raise RequestError. Each takes a turn in the login queue."""

    def __init__(self, node: Node, sign_on: SignOn) -> None:
        self._node = node
        self._sign_on = sign_on

    async def begin_in_browser(self, origin: str) -> tuple[str, str, str]:
        """Returns the provider's URL for the dashboard at `origin`, the state in that URL, and the attempt."""
        people = await self._sign_on.begin()
        if origin not in people.dashboards:
            cure = "".join(f"open {each}, or " for each in people.dashboards[:1])
            raise RequestError(
                Status.FAILED_PRECONDITION,
                "UNKNOWN_DASHBOARD",
                f"single sign-on is not set up for this address of the dashboard: {cure}have the operator add the "
                "address to sign_on.people.dashboards",
            )
        endpoint = urlsplit((await self._sign_on.metadata(people)).authorization_endpoint)
        if not endpoint.netloc:
            raise _unusable("does not offer the authorization code flow")
        attempt = _Attempt(secrets.token_bytes(16), self._in_ms(ATTEMPT_S_MAX), f"{origin}/")
        state = self._derive("state", attempt.id)
        # oauthlib accepts only https, but a provider on loopback may use http.
        url = oauth2.WebApplicationClient(people.client_id).prepare_request_uri(
            endpoint._replace(scheme="https").geturl(),
            redirect_uri=attempt.detail,
            state=state,
            nonce=self._derive("nonce", attempt.id),
            **self._request(people, attempt.id),
        )
        url = urlsplit(url)._replace(scheme=endpoint.scheme).geturl()
        return url, state, self._seal("browser", people, attempt)

    async def finish_in_browser(self, sealed: str, response: str) -> SignedOn:
        """Logs a person in. `response` is the query with which the provider has sent her browser back."""
        people = await self._sign_on.begin()
        with self._sign_on.recorded():
            attempt = self._open("browser", people, sealed)
            metadata = await self._sign_on.metadata(people)
            given = dict(pairs := parse_qsl(response))
            state = self._derive("state", attempt.id).encode()
            if len(given) < len(pairs) or not hmac.compare_digest(
                given.get("state", "").encode(), state
            ):
                raise refused("this browser has not begun this sign-on: sign on again")
            # RFC 9207: check the issuer even of an error, and require it of a provider that promises it.
            assumed = (
                "" if metadata.authorization_response_iss_parameter_supported else people.issuer
            )
            if given.get("iss", assumed) != people.issuer:
                raise refused(f"the response is not that of {people.issuer}: sign on again")
            if "error" in given or "code" not in given:
                raise _refused_by_provider(given)
            form = oauth2.WebApplicationClient(people.client_id).prepare_request_body(
                given["code"],
                attempt.detail,
                include_client_id=False,
                code_verifier=self._derive("verifier", attempt.id),
            )
            reply = await self._post(people, metadata.token_endpoint, dict(parse_qsl(form)))
            _check_tokens(reply)
        return await self._log_in(people, attempt, reply, self._derive("nonce", attempt.id))

    async def begin_on_device(self) -> tuple[DeviceCodes, str]:
        """Returns what the person must confirm at the provider, and the attempt."""
        people = await self._sign_on.begin()
        endpoint = (await self._sign_on.metadata(people)).device_authorization_endpoint
        if not endpoint:
            raise _unusable("does not offer the device flow")
        # RFC 8628 has no PKCE, but Keycloak demands it of a client that uses it in the browser. Others ignore it.
        id = secrets.token_bytes(16)
        reply = await self._post(people, endpoint, self._request(people, id))
        if "error" in reply:
            raise _refused_by_provider(reply)
        reply.setdefault("verification_uri", reply.get("verification_url"))  # Google's name for it
        try:
            codes = msgspec.convert(reply, DeviceCodes, strict=False)
        except msgspec.ValidationError as error:
            raise _unusable(f"has sent unusable codes ({error})") from None
        codes = msgspec.structs.replace(codes, expires_in=min(codes.expires_in, ATTEMPT_S_MAX))
        attempt = _Attempt(id, self._in_ms(codes.expires_in), codes.device_code)
        return codes, self._seal("device", people, attempt)

    async def poll_for_device(self, sealed: str) -> SignedOn | str:
        """Logs in if the person has confirmed the code. Until then, returns `authorization_pending` or `slow_down`."""
        people = await self._sign_on.begin()
        with self._sign_on.recorded():
            attempt = self._open("device", people, sealed)
            endpoint = (await self._sign_on.metadata(people)).token_endpoint
            form = oauth2.DeviceClient(people.client_id).prepare_request_body(
                attempt.detail, code_verifier=self._derive("verifier", attempt.id)
            )
            reply = await self._post(people, endpoint, dict(parse_qsl(form)))
            if reply.get("error") in ("authorization_pending", "slow_down"):
                return str(reply["error"])
            _check_tokens(reply)
        return await self._log_in(people, attempt, reply, None)

    async def _post(self, people: People, url: str, form: dict[str, str]) -> dict[str, Any]:
        """Returns the provider's reply, which may be a refusal. A failure of the provider is worth another try."""
        status, reply = await self._sign_on.post(people, url, form)
        if status >= 500 or (status == 429 and reply.get("error") != "slow_down"):
            raise unavailable(url, f"HTTP status {status}")
        return reply

    async def _log_in(
        self, people: People, attempt: _Attempt, reply: dict[str, Any], nonce: str | None
    ) -> SignedOn:
        access_token = str(reply.get("access_token") or "")
        return await self._sign_on.log_in_person(
            people, reply["id_token"], nonce=nonce, access_token=access_token, once=attempt.once
        )

    def _in_ms(self, seconds: int) -> int:
        return self._node.clock.now_ms() + seconds * 1000

    def _derive(self, name: str, id: bytes) -> str:
        """Returns a secret of an attempt. It reveals neither the attempt nor its other secrets."""
        secret = tokens.secret_of(self._node.state.accounts)
        return hmac.digest(secret, f"sign-on {name}\0".encode() + id, hashlib.sha256).hex()

    def _request(self, people: People, id: bytes) -> dict[str, str]:
        """Returns the parameters that the first requests of both flows have."""
        client = oauth2.Client(people.client_id)
        return {
            "scope": " ".join(dict.fromkeys(("openid", *people.scopes))),
            "code_challenge": client.create_code_challenge(self._derive("verifier", id), "S256"),
            "code_challenge_method": "S256",
        }

    def _key(self, flow: str, people: People) -> bytes:
        """Returns the key that signs attempts. It depends on the provider, so no other provider ever gets a code."""
        return self._derive(
            flow, msgspec.msgpack.encode((people.issuer, people.client_id))
        ).encode()

    def _seal(self, flow: str, people: People, attempt: _Attempt) -> str:
        return tokens.seal(self._key(flow, people), msgspec.msgpack.encode(attempt))

    def _open(self, flow: str, people: People, sealed: str) -> _Attempt:
        """Returns an attempt if it is genuine and can still be finished."""
        if (body := tokens.unseal(self._key(flow, people), sealed)) is None:
            raise refused(
                "this sign-on was not begun with this cluster's present provider: sign on again"
            )
        attempt = msgspec.msgpack.decode(body, type=_Attempt)
        if attempt.expires_ms <= self._node.clock.now_ms():
            raise refused("this sign-on has expired: sign on again")
        # The login checks this again. But a provider that sees a code twice may end the person's session.
        if self._sign_on.is_used(attempt.once):
            raise refused("this sign-on was used before: sign on again")
        return attempt
