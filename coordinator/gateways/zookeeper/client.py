"""The state of one connected ZooKeeper client, which the parts of the gateway share."""

from __future__ import annotations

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
        """Whether the client has to read before it should get more."""
        ...

    def notify(self, event: bytes) -> None:
        """Sends an event."""
        ...

    def renewed(self) -> None:
        """Called when the leader has confirmed that the session was renewed."""
        ...

    def abort(self, reason: str) -> None:
        """Closes the connection at once. `reason`: for the metrics."""
        ...


class Client:
    """Lasts as long as its connection. Times are those of the event loop."""

    def __init__(self, caller: Caller, link: Link) -> None:
        self.caller = caller
        self.link = link

        self.proven: list[Identity] = []
        """What the client has shown to be."""
        self.identities: tuple[Identity, ...] = ()
        """What ACLs are checked against."""
        self.unrestricted = False
        """Whether its user may read all keys."""
        self.imports = False
        """Whether it was allowed to pass all ACLs for an import."""
        self.sasl: Exchange | None = None

        self.session = 0
        """0: the client has not got one yet."""
        self.password = b""
        self.timeout_s = 0.0
        self.resumes = False
        """Whether the session is from an earlier connection."""
        self.read_only = False
        self.writer: ZnodeWriter | None = None
        """None until the session is attached to this connection in the log."""
        self.renewed_at = 0.0
        """When the last renewal was sent that the leader confirmed."""
        self.renewal_due_since = 0.0
        """0: no renewal waits for the leader."""
        self.renewal_planned = False
        self.renewal_timer: asyncio.TimerHandle | None = None

        self.watched: tuple[set[bytes], ...] = (set(), set(), set(), set())
        """The paths for each kind of watch."""
        self.watcher = ""
        """The user to whose share they count."""

    def deadline(self, now: float) -> float:
        """Returns the deadline of a request.

        The request also waits while there is no leader, because the only way to report that closes the connection.
        """
        return StaleWaitDeadline(now + self.timeout_s)

    def update_rights(self) -> None:
        """Must be called when the client has proven more, and when accounts have changed."""
        node = self.caller.node if self.caller.known else None
        self.unrestricted = node is not None and node.rights.root
        root = node is not None and self.unrestricted and node.state.accounts.enabled
        passes = root or (self.imports and self.unrestricted)
        self.identities = (*self.proven, SUPER) if passes else tuple(self.proven)
