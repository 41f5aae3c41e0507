"""The state of one connected ZooKeeper client, which the parts of the gateway share."""

import asyncio
from typing import Protocol

from coordinator.gateways.zookeeper.sasl import Exchange
from coordinator.node.health.freshness import StaleWaitDeadline
from coordinator.node.serving.znode_writes import ZnodeWriter
from coordinator.plugins.interface import Caller
from coordinator.state.model import Identity
from coordinator.state.znodes import acls

SUPER = Identity(acls.SUPER, "")


class Link(Protocol):
    """The connection of a client."""

    @property
    def full(self) -> bool:
        """Whether the send buffer is full, because the client has not read enough."""
        ...

    def notify(self, event: bytes) -> None:
        """Sends an encoded watch event to the client."""
        ...

    def renewed(self) -> None:
        """Called when the leader has confirmed that the session was renewed."""
        ...

    def abort(self, reason: str) -> None:
        """Closes the connection at once. `reason` is the label under which the metrics count the disconnect."""
        ...


class Client:
    """The state of a client for the lifetime of one connection. Times are on the event loop's clock."""

    def __init__(self, caller: Caller, link: Link) -> None:
        self.caller = caller
        self.link = link

        self.proven: list[Identity] = []
        """The identities that the client has proven, by its address, certificate or password."""
        self.identities: tuple[Identity, ...] = ()
        """The identities for ACL checks: `proven`, plus the superuser identity SUPER if the client bypasses ACLs."""
        self.unrestricted = False
        """Whether the client has all rights to keys, because its user has the role root or authentication is off."""
        self.imports = False
        """Whether the client may bypass all ACLs, because it is importing znodes."""
        self.sasl: Exchange | None = None

        self.session = 0
        """The session id, or 0 if the client has no session yet."""
        self.password = b""
        self.timeout_s = 0.0
        self.resumes = False
        """Whether the session is from an earlier connection."""
        self.read_only = False
        self.writer: ZnodeWriter | None = None
        """Proposes the client's writes. It is None until `Sessions.attach` has opened or resumed the session."""
        self.renewed_at = 0.0
        """The time at which the most recent confirmed renewal was sent to the leader."""
        self.renewal_due_since = 0.0
        """Since when a renewal of the session has awaited the leader's confirmation, or 0 if no renewal is pending."""
        self.renewal_planned = False
        self.renewal_timer: asyncio.TimerHandle | None = None

        self.watched: tuple[set[bytes], ...] = (set(), set(), set(), set())
        """The znode paths that the client watches, in one set for each kind of ZooKeeper watch."""
        self.watcher = ""
        """The user against whose watch limit this client's watches count."""

    def deadline(self, now: float) -> float:
        """Returns the deadline of a request.

        A request keeps waiting while there is no leader. ZooKeeper's protocol has no error for that situation, so
        failing the request would mean closing the connection.
        """
        return StaleWaitDeadline(now + self.timeout_s)

    def update_rights(self) -> None:
        """Recomputes the client's rights. Call this after it has proven an identity, and after accounts change."""
        node = self.caller.node if self.caller.known else None
        self.unrestricted = node is not None and node.rights.root
        root = node is not None and self.unrestricted and node.state.accounts.enabled
        passes = root or (self.imports and self.unrestricted)
        self.identities = (*self.proven, SUPER) if passes else tuple(self.proven)
