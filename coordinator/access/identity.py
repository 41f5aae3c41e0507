"""Identifies the user who makes a call, by the call's token or by the connection's client certificate."""

import ipaddress
import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from coordinator.access.kept_logins import is_kept
from coordinator.access.logouts import Logouts
from coordinator.access.tokens import TokenVerifier
from coordinator.audit.entries import DENIED, LOGIN, Event, host_of, short
from coordinator.audit.log import Record
from coordinator.certificates.issue_time import issued_ms
from coordinator.certificates.names import user_in
from coordinator.errors import RequestError, Status
from coordinator.net.rpc import Call
from coordinator.node.interface import Node
from coordinator.state.accounts import ROOT

ROOT_CERTIFICATES_MAX = 1_000
"""The maximum number of root's certificates that are remembered, so that the audit log records each only once."""
TOKEN_KEYS = ("token", "authorization")
"""The metadata keys that may carry a token. `authorization` is the HTTP header, with or without `Bearer`."""


def invalid_token() -> RequestError:
    """Returns the error for a token that is not valid, or not any more."""
    return RequestError(
        Status.UNAUTHENTICATED,
        "INVALID_TOKEN",
        "the token is not valid any more: log in again, or replace the API token",
        {"applied": "no"},
    )


def not_set_up() -> RequestError:
    """Returns the error for a remote client of a node that serves only local clients until authentication is on."""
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
            # Connecting a UDP socket sends nothing. It only selects the source address, which equals the destination if
            # that is local.
            probe.connect((str(address), 1))
        except OSError:
            return False
        return bool(probe.getsockname()[0] == str(address))


class Identifier:
    """A callable that returns the user of a call, or "" if it is anonymous. Raises RequestError for a bad token."""

    def __init__(
        self,
        node: Node,
        record: Record = lambda event: None,
        logouts: Logouts | None = None,
        *,
        login_required: bool = False,
        auth_from_start: bool = False,
        certificate_or_login: bool = False,
    ) -> None:
        """`record` writes to the audit log. `login_required` and `auth_from_start` are the node's settings.

        With `certificate_or_login`, a caller without a certificate is refused while authentication is off, because its
        password or token would not be checked.
        """
        self._certificate_or_login = certificate_or_login
        self._auth_from_start = auth_from_start
        self._node = node
        self._login_required = login_required
        self._record = record
        self._of_root: set[str] = set()
        self.revoked: Callable[[str, str | None], bool] = lambda user, token: False
        """Returns whether a user's token, or its certificate for None, was revoked before the cluster was restored."""
        self._verifier = TokenVerifier(
            node.clock.now_ms, (logouts or Logouts(node)).include, partial(is_kept, node)
        )

    def __call__(self, call: Call, *, past_expiry: bool = False) -> str:
        """See `TokenVerifier.user_of` for `past_expiry`."""
        accounts = self._node.state.accounts
        if accounts.enabled:
            if (token := token_of(call)) is not None:
                user = self._verifier.user_of(accounts, token, past_expiry=past_expiry)
                if user is None or self.revoked(user, token):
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
        elif self._certificate_or_login and call.peer_certificate is None:
            raise RequestError(
                Status.FAILED_PRECONDITION,
                "NOT_SET_UP",
                "this node only serves clients with a certificate until authentication is on: use one to add a user "
                "root, and to run `coordctl auth enable`",
                {"applied": "no"},
            )
        certificate = call.peer_certificate
        if certificate is None:
            return ""
        user = user_in(certificate)
        if accounts.enabled and self._has_ended(user, certificate):
            # The caller can still log in, as with any certificate that names no user.
            client = host_of(call.peer)
            self._record(Event(kind=DENIED, user=user, client=client, result="USER_WAS_DELETED"))
            return ""
        if user == ROOT:
            self._note_root(str(certificate.get("serialNumber", "")), call)
        return user

    def _has_ended(self, user: str, certificate: Mapping[str, Any]) -> bool:
        """Returns whether a certificate belongs to a deleted user, and not to the present user of that name."""
        accounts = self._node.state.accounts
        if (deleted := accounts.deleted(user)) is not None and accounts.user(user) is not None:
            return issued_ms(certificate) < deleted.time_ms or self.revoked(user, None)
        return self.revoked(user, None)

    def _note_root(self, serial: str, call: Call) -> None:
        """Logs the first use of each certificate for root, because anyone with the CA's key can create one."""
        if serial not in self._of_root:
            if len(self._of_root) >= ROOT_CERTIFICATES_MAX:
                self._of_root.clear()
            self._of_root.add(serial)
            details = (("certificate", short(serial)),)
            self._record(Event(kind=LOGIN, user=ROOT, client=host_of(call.peer), details=details))

    def past_expiry(self, call: Call) -> str:
        """Returns the user of a call, even if it carries the expired login of an etcd client."""
        return self(call, past_expiry=True)

    def seconds_left(self, call: Call) -> float | None:
        """Returns the seconds until a call's token expires, or None if the call has no token that expires.

        Use this method only directly after `__call__` has accepted the same call.
        """
        accounts = self._node.state.accounts
        token = token_of(call) if accounts.enabled else None
        return None if token is None else self._verifier.seconds_left(accounts, token)


def token_of(call: Call) -> str | None:
    """Returns the token that a call carries, or None."""
    metadata = call.metadata
    token = metadata.get(TOKEN_KEYS[0]) or metadata.get(TOKEN_KEYS[1])
    return token.removeprefix("Bearer ") if token else None
