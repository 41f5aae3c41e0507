"""The configuration of single sign-on, which is the section `sign_on` of an access file, and the records of sign-on.

`access/sign_on/validation.py` checks a configuration before it is proposed.
"""

import msgspec

ClaimValue = str | int | bool


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A part of the configuration. Unknown fields are refused, so that a misspelt restriction is not ignored."""


class People(_Section, frozen=True):
    """The provider with which people sign on."""

    issuer: str
    client_id: str
    client_secret_env: str = ""
    """The environment variable from which `coordctl` takes the client's secret; empty for a public client."""
    ca: str = ""
    """The certificates that the provider's certificate must lead to, in PEM; empty for those of the system."""
    scopes: tuple[str, ...] = ("profile",)
    """The scopes to ask for besides `openid`."""
    name_claim: str = "preferred_username"
    groups_claim: str = "groups"
    dashboards: tuple[str, ...] = ()
    """The origins to which the provider may send a browser back."""
    groups: dict[str, tuple[str, ...]] = {}
    """The roles of each group."""


class Job(_Section, frozen=True):
    """A *binding*: the roles of CI jobs whose JWTs have an issuer, an audience and certain claims."""

    issuer: str
    audience: str
    claims: dict[str, ClaimValue | tuple[ClaimValue, ...]]
    """The value that each claim must have, or several of which it must have one."""
    roles: tuple[str, ...]
    ca: str = ""


class Config(_Section, frozen=True):
    """Who may sign on, with which roles, and for how long."""

    login_ttl_s: int = 3600
    people: People | None = None
    jobs: dict[str, Job] = {}


# These records share one map, `Accounts.sign_on`. Their names put them into the order in which they stand here.

CONFIGURED, IDENTITIES = "config", "identity "


class UsedMark(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="m"):
    """Says that an attempt to sign on has succeeded, so that nobody can repeat it."""

    name: str
    """The time at which the attempt expires anyway, followed by its id; see `mark_name`."""


class Configured(msgspec.Struct, frozen=True, array_like=True, tag="c"):
    """The configuration in force."""

    name: str = CONFIGURED
    config: Config = Config()
    client_secret: str = ""
    revision: int = 0
    """The revision of the accounts at which it was set."""


class Identity(msgspec.Struct, frozen=True, gc=False, array_like=True, tag="i"):
    """Ties a user to a subject of a provider."""

    name: str
    """IDENTITIES, followed by the digits at the end of the user's name."""
    user: str
    digest: str
    """The hash of the issuer and the subject, which those digits are the beginning of."""
    grounds: tuple[str, ...]
    """The groups or bindings from which the user has its roles."""
    until_ms: int
    """When the user's last login expires."""


SignOnRecord = UsedMark | Configured | Identity


def mark_name(id: bytes, expires_ms: int) -> str:
    """Returns the name of a `UsedMark`. These names sort by time."""
    return f"{expires_ms:020d} {id.hex()}"
