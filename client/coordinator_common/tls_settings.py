"""The options of encrypted connections to a cluster.

They are apart from `certificates/`, which reads the files, so that a program without TLS does not load that code.
"""

import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Self

File = str | os.PathLike[str]

VARIABLES = {
    "ca_file": "COORDINATOR_CACERT",
    "cert_file": "COORDINATOR_CERT",
    "key_file": "COORDINATOR_KEY",
    "server_name": "COORDINATOR_SERVER_NAME",
}
"""The environment variables for the fields of `Tls`."""
_LOOPBACK = re.compile(r"(localhost|127(\.\d+){3}|\[::1\]):\d+")


@dataclass(frozen=True)
class Tls:
    """The TLS settings for connections to the nodes. Pass them to `connect`, which reads the files (PEM).

    New connections use the current content of the files, unless it is unusable.

    A node whose certificate does not fit, or that rejects yours, counts as unavailable. If this applies to all nodes,
    calls fail at once with TlsMismatch. A client that was served before first tries for 5 s, because a proxy may be
    starting.
    """

    ca_file: File | None = None
    """The CAs that signed the nodes' certificates. None means the public CAs that gRPC ships with."""
    cert_file: File | None = None
    """The certificate (or chain) of this program, if the nodes require one."""
    key_file: File | None = None
    """The private key of `cert_file`, without a password."""
    server_name: str | None = None
    """The name in the nodes' certificates, if it is not the host in the endpoints."""

    @classmethod
    def from_environment(cls, environment: Mapping[str, str] = os.environ) -> Self | None:
        """Returns the TLS settings from the environment variables that `coordctl` uses, or None if none is set.

        The TLS variables are COORDINATOR_CACERT, COORDINATOR_CERT, COORDINATOR_KEY and COORDINATOR_SERVER_NAME.
        """
        found = {
            name: environment.get(variable, "").strip() or None
            for name, variable in VARIABLES.items()
        }
        return cls(**found) if any(found.values()) else None


def ignored_variables() -> str:
    """Returns what to append to a TLS error of a client that got no `tls`; empty if the environment has none either."""
    names = ", ".join(name for name in VARIABLES.values() if os.environ.get(name))
    return names and (
        f". A client with explicit endpoints ignores {names}, unless you also pass `tls=Tls.from_environment()`"
    )


def is_needed_for(addresses: Iterable[str]) -> bool:
    """Returns whether the environment asks for TLS, and one of the addresses may be of another machine."""
    return bool(Tls.from_environment()) and not all(map(_LOOPBACK.fullmatch, addresses))
