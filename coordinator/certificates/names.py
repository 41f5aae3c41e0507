"""The names in certificates, and how a certificate identifies a member of the cluster.

The certificate of a member contains a URI with its name, `coordinator://member/n1`, as a subject alternative name.
Other certificates don't, so a client can't pretend to be a member, whatever its common name is. Members ignore the
hosts in each other's certificates: an address may change, or belong to another member later.
"""

import ipaddress
import re
from collections.abc import Mapping
from typing import Any

from coordinator.naming import NAME_PATTERN
from coordinator_common.addresses import name_for_tls
from coordinator_common.sign_on import is_signed_on

MEMBER_URI = "coordinator://member/"

_LABEL = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?")
HOST_LENGTH_MAX = 253


def member_uri(name: str) -> str:
    """Returns the URI that names a member in its certificate."""
    return MEMBER_URI + name


def members_in(certificate: Any) -> tuple[str, ...]:
    """Returns the names of the members in a certificate, usually one or none.

    `certificate` is a result of `SSLSocket.getpeercert`.
    """
    found = (certificate or {}).get("subjectAltName", ())
    names = (value.removeprefix(MEMBER_URI) for kind, value in found if _is_member(kind, value))
    return tuple(name for name in names if NAME_PATTERN.fullmatch(name))


def user_in(certificate: Mapping[str, Any]) -> str:
    """Returns the user that a client's certificate names, or an empty string if it names no user.

    `certificate` has the format of the `ssl` module. The user is its common name. If there are several common names,
    the last and most specific one counts, as in etcd. A node's certificate never names a user, even if a user has the
    same name.
    """
    if members_in(certificate):
        return ""
    attributes = dict(each for names in certificate.get("subject", ()) for each in names)
    name = str(attributes.get("commonName", ""))
    # Names that contain NUL are reserved for the members' internal work. A certificate must not outlast the
    # short login of a user of single sign-on.
    return "" if "\0" in name or is_signed_on(name) else name


def _is_member(kind: str, value: str) -> bool:
    return kind == "URI" and value.startswith(MEMBER_URI)


def check_host(host: str) -> None:
    """Raises ValueError, with a message for the user, if `host` is not valid in a certificate."""
    try:
        ipaddress.ip_address(host)
        return
    except ValueError:
        pass
    labels = name_for_tls(host).removeprefix("*.").split(".")
    if ":" in host or "/" in host:
        raise ValueError(f"{host!r} is not a host: give it without a port, scheme or path")
    if len(host) > HOST_LENGTH_MAX or not all(map(_LABEL.fullmatch, labels)):
        raise ValueError(f"{host!r} is neither an IP address nor a DNS name")
    if labels[-1].isdigit():
        raise ValueError(f"{host!r} looks like an IP address but is none")
