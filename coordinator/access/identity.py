"""Identifies the user who makes a call, by the call's token or by the connection's client certificate."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Mapping
from typing import Any

from coordinator.access.tokens import TokenVerifier
from coordinator.audit.entries import DENIED, LOGIN, Event, host_of, short
from coordinator.audit.log import Record
from coordinator.certificates.names import members_in
from coordinator.errors import RequestError, Status
from coordinator.net.rpc import Call
from coordinator.node.interface import Node
from coordinator.state.accounts import ROOT

ROOT_CERTIFICATES_MAX = 1_000
"""Those that are remembered, to record each only once."""
TOKEN_KEYS = ("token", "authorization")
"""Metadata keys; the second one is the header of calls over HTTP, with or without `Bearer`."""


def invalid_token() -> RequestError:
    """Returns the error for a token that is not valid, or not any more."""
    return RequestError(
        Status.UNAUTHENTICATED,
        "INVALID_TOKEN",
        "the token is not valid any more: log in again",
        {"applied": "no"},
    )


def not_set_up() -> RequestError:
    """Returns the error for clients on other machines while there are no users yet."""
    return RequestError(
        Status.FAILED_PRECONDITION,
        "NOT_SET_UP",
        "this node only serves clients on its own machine until authentication is on: add a user root there, and "
        "run `coordctl auth enable`",
        {"applied": "no"},
    )


def is_local(host: str) -> bool:
    """Returns whether an address belongs to this machine."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    address = getattr(address, "ipv4_mapped", None) or address
    if address.is_loopback:
        return True
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            # Sends nothing: it only selects the address from which packets there would come.
            probe.connect((str(address), 1))
        except OSError:
            return False
        return bool(probe.getsockname()[0] == str(address))


class Identifier:
    """Returns the user of a call; empty: not known. Raises RequestError for an invalid token."""

    def __init__(
        self,
        node: Node,
        record: Record = lambda event: None,
        *,
        login_required: bool = False,
        auth_from_start: bool = False,
    ) -> None:
        """`record`: writes to the audit log. The others are the settings."""
        self._auth_from_start = auth_from_start
        self._node = node
        self._login_required = login_required
        self._record = record
        self._of_root: set[str] = set()
        self._verifier = TokenVerifier(node.clock.now_ms)

    def __call__(self, call: Call) -> str:
        accounts = self._node.state.accounts
        if accounts.enabled:
            if (token := _token_of(call)) is not None:
                user = self._verifier.user_of(accounts, token)
                if user is None:
                    error = invalid_token()
                    client = host_of(call.peer)
                    self._record(Event(kind=DENIED, client=client, result=error.reason))
                    raise error
                return user
        elif self._auth_from_start:
            raise RequestError(
                Status.UNAVAILABLE,
                "NOT_SET_UP",
                "this node serves no client until authentication is on; in a new cluster, all nodes must start first",
                {"applied": "no"},
            )
        elif self._login_required and not is_local(host_of(call.peer)):
            raise not_set_up()
        certificate = call.peer_certificate
        if certificate is None:
            return ""
        user = user_in(certificate)
        if user == ROOT:
            self._note_root(str(certificate.get("serialNumber", "")), call)
        return user

    def _note_root(self, serial: str, call: Call) -> None:
        """Records the first use of a certificate of root, which whoever has the authority's key can create."""
        if serial not in self._of_root:
            if len(self._of_root) >= ROOT_CERTIFICATES_MAX:
                self._of_root.clear()
            self._of_root.add(serial)
            details = (("certificate", short(serial)),)
            self._record(Event(kind=LOGIN, user=ROOT, client=host_of(call.peer), details=details))

    def seconds_left(self, call: Call) -> float | None:
        """Returns when the token of a call that was just identified expires; None: it has none that does."""
        accounts = self._node.state.accounts
        token = _token_of(call) if accounts.enabled else None
        return None if token is None else self._verifier.seconds_left(accounts, token)


def _token_of(call: Call) -> str | None:
    metadata = call.metadata
    for key in TOKEN_KEYS:
        if token := metadata.get(key):
            return token.removeprefix("Bearer ")
    return None


def user_in(certificate: Mapping[str, Any]) -> str:
    """Returns the common name in a client's certificate, as `ssl` describes it; empty: it names no user.

    Of several, the last is the most specific one, and counts, as in etcd.
    The certificate of a node is no user, even if a user has its name.
    """
    if members_in(certificate):
        return ""
    attributes = dict(each for names in certificate.get("subject", ()) for each in names)
    name = str(attributes.get("commonName", ""))
    # Names with NUL are those of the members' own work.
    return "" if "\0" in name else name
