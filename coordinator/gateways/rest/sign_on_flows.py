"""The HTTP endpoints through which people sign on with the cluster's OpenID Connect provider."""

from typing import Annotated

from msgspec import Meta, Struct

from coordinator.access.sign_on.flows import Flows
from coordinator.access.sign_on.service import SignedOn
from coordinator.gateways.rest.accounts import Login
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint

Attempt = Annotated[
    str,
    Meta(
        description="The secret with which the client that began a sign-on finishes it, at any node."
    ),
]


class SignOnOffer(Struct, kw_only=True):
    """Whether people can sign on."""

    offered: Annotated[bool, Meta(description="Whether the cluster has a provider for people.")]


class DashboardAddress(Struct, kw_only=True, forbid_unknown_fields=True):
    """The dashboard to which the provider should send the browser back."""

    origin: Annotated[str, Meta(description="One of the origins in `sign_on.people.dashboards`.")]


class Redirection(Struct, kw_only=True):
    """Where the browser signs on."""

    url: Annotated[str, Meta(description="The provider's page.")]
    state: Annotated[str, Meta(description="The parameter `state` of the provider's response.")]
    attempt: Attempt


class ProviderResponse(Struct, kw_only=True, forbid_unknown_fields=True):
    """What the browser has brought back from the provider."""

    attempt: Attempt
    query: Annotated[str, Meta(description="The query of the URL, without `?`.")]


class PersonLogin(Login, kw_only=True):
    """The login of a person who has signed on."""

    user: Annotated[str, Meta(description="The person's user name in the cluster.")]


class DevicePrompt(Struct, kw_only=True):
    """What a person must confirm in a browser."""

    url: Annotated[str, Meta(description="The provider's page that asks for the code.")]
    code: Annotated[str, Meta(description="The code that the person enters or compares.")]
    url_with_code: Annotated[
        str | None, Meta(description="A URL that saves entering the code, if the provider has one.")
    ]
    interval_s: Annotated[int, Meta(description="How long to wait before each poll.")]
    expires_in_s: Annotated[int, Meta(description="How long the code is valid.")]
    attempt: Attempt


class DevicePoll(Struct, kw_only=True, forbid_unknown_fields=True):
    """The sign-on to ask about."""

    attempt: Attempt


class DevicePending(Struct, kw_only=True):
    """The person has not confirmed the code yet."""

    slow_down: Annotated[
        bool, Meta(description="Whether the client must add 5 seconds to its interval from now on.")
    ]


def _shown(login: SignedOn) -> PersonLogin:
    return PersonLogin(user=login.user, token=login.token, expires_in_s=login.ttl_ms // 1000)


def _flows(call: HttpCall) -> Flows:
    return Flows(call.node, call.logins.sign_on)


async def describe_sign_on(call: HttpCall) -> SignOnOffer:
    """Returns whether people can log in by single sign-on."""
    await call.read()
    return SignOnOffer(offered=call.logins.sign_on.people() is not None)


async def begin_browser_sign_on(call: HttpCall, body: DashboardAddress) -> Redirection:
    """Begins the dashboard's sign-on, which uses the authorization code flow with PKCE."""
    url, state, attempt = await _flows(call).begin_in_browser(body.origin)
    return Redirection(url=url, state=state, attempt=attempt)


async def finish_browser_sign_on(call: HttpCall, body: ProviderResponse) -> PersonLogin:
    """Exchanges the provider's response for a bearer token. An attempt yields only one token."""
    return _shown(await _flows(call).finish_in_browser(body.attempt, body.query))


async def begin_device_sign_on(call: HttpCall) -> DevicePrompt:
    """Begins a sign-on for a client without a browser, which uses the device flow."""
    codes, attempt = await _flows(call).begin_on_device()
    return DevicePrompt(
        url=codes.verification_uri,
        code=codes.user_code,
        url_with_code=codes.verification_uri_complete,
        interval_s=max(codes.interval, 1),
        expires_in_s=codes.expires_in,
        attempt=attempt,
    )


async def finish_device_sign_on(call: HttpCall, body: DevicePoll) -> PersonLogin | DevicePending:
    """Asks the provider once whether the person has confirmed the code, and returns a bearer token if so."""
    found = await _flows(call).poll_for_device(body.attempt)
    if isinstance(found, str):
        return DevicePending(slow_down=found == "slow_down")
    return _shown(found)


ENDPOINTS = (
    Endpoint("GET", "/sign-on", describe_sign_on, public=True),
    Endpoint("POST", "/sign-on/browser", begin_browser_sign_on, public=True),
    Endpoint("POST", "/sign-on/browser/finish", finish_browser_sign_on, public=True),
    Endpoint("POST", "/sign-on/device", begin_device_sign_on, public=True),
    Endpoint("POST", "/sign-on/device/finish", finish_device_sign_on, public=True),
)
