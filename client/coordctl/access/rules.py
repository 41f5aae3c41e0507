"""What an access file describes, and how the same is read from a cluster."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from coordctl import output
from coordinator_client import Client, NotFound, Permission, RequestRefused
from coordinator_common.sign_on import is_signed_on

ROOT = "root"
CALLS_AT_ONCE = 32
OWNERS = {
    **dict.fromkeys(
        ("consul-policy:", "consul-role:", "consul-token:", "consul-identity:"), "Consul's ACL API"
    ),
    "chart:": "the Helm chart",
}
"""Who else manages users and roles, by the prefix of their names. A file neither contains nor changes those."""


def manager_of(name: str) -> str:
    """Returns who else manages the user or role of this name; empty if it is the file's."""
    if is_signed_on(name):
        return "single sign-on"
    return next((owner for prefix, owner in OWNERS.items() if name.startswith(prefix)), "")


class Limited(NamedTuple):
    """What a quota limits: either a prefix or a user."""

    prefix: bytes = b""
    user: str = ""

    def __str__(self) -> str:
        return f"prefix {output.key(self.prefix)}" if self.prefix else f"user {self.user}"


@dataclass
class Rules:
    """The roles with their permissions, the users with their roles, the quotas, and single sign-on."""

    roles: dict[str, frozenset[Permission]] = field(default_factory=dict)
    users: dict[str, frozenset[str]] = field(default_factory=dict)
    quotas: dict[Limited, dict[str, int]] = field(default_factory=dict)
    sign_on: dict[str, Any] | None = None
    """None if a file does not have this section."""

    def parts_of_sign_on(self) -> list[str]:
        """Returns the paths of the provider for people and of the bindings of jobs."""
        section = self.sign_on or {}
        return ["people"] * ("people" in section) + [
            f"jobs.{name}" for name in section.get("jobs", {})
        ]

    def roles_of_sign_on(self) -> set[str]:
        """Returns the roles that groups and jobs get. The cluster must have checked the section."""
        section = self.sign_on or {}
        of_jobs = (job["roles"] for job in section.get("jobs", {}).values())
        return set[str]().union(*section.get("people", {}).get("groups", {}).values(), *of_jobs)


def read_cluster(client: Client) -> Rules:
    """Returns the cluster's rules, without the users and roles that others manage. Users keep all their roles."""
    return Rules(
        {each.name: frozenset(each.permissions) for each in _own(client.roles(), client.get_role)},
        {each.name: frozenset(each.roles) for each in _own(client.users(), client.get_user)},
        {
            Limited(each.prefix, each.user): dict(each.limits)
            for each in client.quotas()
            if each.limits and not manager_of(each.user)
        },
        _sign_on(client),
    )


def _sign_on(client: Client) -> dict[str, Any]:
    try:
        return client.get_sign_on()
    except RequestRefused as error:
        if error.reason != "OLD_VERSION":
            raise
        return {}


def _own[RecordT](names: Iterable[str], get: Callable[[str], RecordT]) -> Iterator[RecordT]:
    def unless_deleted(name: str) -> RecordT | None:
        with suppress(NotFound):
            return get(name)
        return None

    with ThreadPoolExecutor(CALLS_AT_ONCE) as pool:
        own = (name for name in names if not manager_of(name))
        yield from filter(None, pool.map(unless_deleted, own))
