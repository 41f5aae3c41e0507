"""The messages between agents and cluster nodes that are not part of Consul's API. Both sides ignore unknown fields.

Each path ends with the name of the host. The parameter `agent` is the agent's id, which keeps two agents from using the
same host name.
"""

from __future__ import annotations

from msgspec import field

from coordinator.gateways.consul.documents import Document
from coordinator.gateways.consul.services.requests import CatalogCheck, CatalogService

HOST = "coordinator/host"
"""PUT: writes a `HostedNode`, and returns its mark. DELETE: removes the host and its services."""
SERVICE = "coordinator/service"
"""PUT: writes a `HostedService`, and returns its mark. DELETE: removes the service in the parameter `id`; with
`failed`, because its check was critical for too long."""
HEALTH = "coordinator/health"
"""PUT: like SERVICE, for the host's owner. Only writes the maintenance, and checks that agents run. It removes none."""
HEARTBEAT = "coordinator/heartbeat"
"""PUT: keeps `serfHealth` passing, and returns a `Pulse`. `former`: the host's address, to learn its other names."""
RIGHTS = "coordinator/rights"
"""PUT: returns the caller's access to each of a list of service names; an empty one stands for the host."""
CLUSTER = "coordinator/cluster"
"""GET: returns the id of the cluster, or 0 without a leader. It needs no token, and the path has no host."""
DNS = "coordinator/dns"
"""PUT: returns the answer to a DNS query, with what the user `dns` may discover. The path has no host.

Parameters: `tcp`: as over TCP. `own`: also with what the caller may discover. `hosts`: if the answer needs the
addresses of host names, the reply only has these names, in the header HOSTS. `address`, repeated: what the agent found
for them. `consistent`, `max_stale`: as for other reads. `domain`, `ttl`, `negative-ttl`, `passing`, `limit`,
`truncate`: the `Wishes` of `dns_zone.py`; a node that follows them adds the header FOLLOWED.
"""
FOLLOWED = "X-Coordinator-Followed"
HOSTS = "X-Coordinator-Hosts"
ADDRESSES_MAX = 64
PARTIAL = "X-Coordinator-Partial"
"""The header of a negative DNS answer that did not consider all services, for lack of rights."""

CONTROL, LOG = "\0control", "\0log"
"""Names for RIGHTS, to control the agent and read its log. WRITE: the caller may; READ: not; NONE: an older node."""
MARK, LIFETIME = "\0mark", "\0lifetime"
"""Names for RIGHTS: a checksum of the caller's permissions, and the milliseconds until its token expires. 0: none."""

NONE, READ, WRITE = range(3)
"""Access. For the host, READ is that of every user."""


class HostedCheck(CatalogCheck):
    """A check that an agent runs, with its result."""

    type: str = ""


class Hosted(Document):
    """All that an agent knows of its host, or of one service."""

    checks: list[HostedCheck] = field(default_factory=list)
    maintenance: str | None = None
    """The reason; None: it is not in maintenance."""


class HostedNode(Hosted):
    address: str = ""
    meta: dict[str, str] = field(default_factory=dict)
    tagged_addresses: dict[str, str] = field(default_factory=dict)
    ttl_ms: int = 0


class HostedService(Hosted):
    service: CatalogService = field(default_factory=CatalogService)


class Pulse(Document):
    """The reply to a heartbeat."""

    marks: dict[str, int] = field(default_factory=dict)
    """By id, a number for each service on the host that changes when it does. An empty id: the host, if it is alive."""
    revision: int = 0
    leader: str = ""
    """Its address, as `status/leader` has it."""
    former: dict[str, bool] = field(default_factory=dict)
    """Other hosts with the agent's id, and whether each is its former self, and not a living copy."""
    authentication: bool = True
    datacenter: str = ""
    accounts_revision: int = 0
    """Rights may have changed when this has."""
