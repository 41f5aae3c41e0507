"""Signs a person on with the device flow (RFC 8628). The nodes talk to the provider, and any of them can go on."""

import time

import click

from coordctl.http_api import HttpApi
from coordctl.options import options, warn
from coordinator_client import Token, errors
from coordinator_common.printing import visible

PROVIDER_S = 15.0
"""How much longer than usual a node may take to answer, because it waits for the provider."""
SLOW_DOWN_S = 5
PAUSE_S_MAX = 60
"""The longest pause after failed polls, unless the provider's interval is longer."""
NOT_OFFERED = ("PATH_NOT_FOUND", "NO_SIGN_ON")


def sign_on() -> Token:
    """Shows a code, and waits until the person has confirmed it."""
    with options().connect() as client:
        api = HttpApi(client, anonymous=True)  # The previous login may have ended.
        try:
            prompt = api.post("/sign-on/device", None, PROVIDER_S)
        except errors.RequestRefused as error:
            if error.reason in NOT_OFFERED:
                raise click.UsageError(
                    "the name of the user is missing, and the cluster has no single sign-on"
                ) from None
            raise
        lines = [f"To sign on, open {prompt['url']} and enter the code {prompt['code']}"]
        if prompt["url_with_code"]:
            lines.append(f"or open {prompt['url_with_code']}")
        for line in lines:
            click.echo(visible(line), err=True)
        ends_s = time.monotonic() + prompt["expires_in_s"]
        pause_s = interval_s = prompt["interval_s"]
        while time.monotonic() + pause_s < ends_s:
            time.sleep(pause_s)
            try:
                reply = api.post(
                    "/sign-on/device/finish", {"attempt": prompt["attempt"]}, PROVIDER_S
                )
            except (errors.Unavailable, errors.DeadlineExceeded, errors.LimitExceeded) as error:
                warn(f"{error}; still waiting")
                pause_s = max(interval_s, min(2 * pause_s, PAUSE_S_MAX))
                continue
            if "token" in reply:
                return Token(reply["token"], reply["expires_in_s"], reply["user"])
            pause_s = interval_s = interval_s + SLOW_DOWN_S * reply["slow_down"]
    raise errors.CoordinatorError("the code has expired: run `coordctl login` again")
