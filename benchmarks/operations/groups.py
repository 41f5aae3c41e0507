"""The groups of rows, the sizes of their inputs, and the aims of single rows."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Group:
    """Rows that are measured one after the other on the same server."""

    module: str
    """The module in `rows/`."""
    small: int
    large: int
    what: str
    """What the sizes count."""
    peer: str = ""
    """The system whose real server answers the same requests."""
    secure: Literal["never", "optional", "always"] = "never"
    """Whether the server has TLS, and the caller is a user other than root. `--secure` decides where it is optional."""


_INSTANCES = "instances of one service, and as many in small services"
GROUPS = {
    "keys": Group("keys", 100, 5_000, "keys", secure="optional"),
    "history": Group("history", 20, 1_000, "versions of a key", secure="optional"),
    "locks": Group("locks", 10, 100, "contenders; ten times as many items", secure="optional"),
    "services": Group("services", 10, 1_000, _INSTANCES, secure="optional"),
    "decisions": Group("decisions", 10, 1_000, "instances, half of them in maintenance"),
    "settings": Group("settings", 10, 2_000, "values", secure="optional"),
    "secrets": Group("secrets", 10, 500, "secrets; a tenth as many sealed values"),
    "flags": Group("flags", 10, 1_000, "flags; as many users in one list", secure="optional"),
    "channels": Group("channels", 2, 100, "subscribers"),
    "webhooks": Group("webhooks", 2, 40, "webhooks"),
    "waiting": Group("waiting", 10, 200, "waiting queries, watches or xDS streams"),
    "users": Group("users", 10, 1_000, "users, roles and rights of a role", secure="always"),
    "etcd": Group("etcd", 100, 5_000, "keys", "etcd"),
    "etcd_tls": Group("etcd", 100, 5_000, "keys", "etcd", secure="always"),
    "zookeeper": Group("zookeeper", 100, 5_000, "children", "zookeeper"),
    "consul_kv": Group("consul_kv", 100, 5_000, "keys", "consul"),
    "consul": Group("consul", 10, 1_000, _INSTANCES, "consul"),
    "eureka": Group("eureka", 10, 1_000, _INSTANCES, "eureka"),
    "redis": Group("redis", 2, 100, "subscribers", "redis"),
}
PLAIN = Group("plain", 1, 1, "key")
"""Its only row is the plain get, which takes turns with every other row."""


@dataclass(frozen=True)
class Aim:
    """The most that a row should cost on the default large input."""

    limit: float
    of: str = ""
    """What `limit` is a multiple of: the node's time for a plain get if empty, `PEER`, `SMALL`, or another row.

    `SMALL` and other rows are compared by the time of node and client together, for each item.
    """


PEER, SMALL = "the peer", "the small input"
AIMS = {
    "settings/rest.merged": Aim(2),
    "settings/spring.yml": Aim(2),
    "settings/rest.merged.one_value_changed": Aim(50),
    "settings/spring.yml.one_value_changed": Aim(50),
    "settings/rest.preview": Aim(100),
    "services/rest.service": Aim(4),
    "services/rest.prometheus_targets": Aim(4),
    "consul/catalog.services.after_change": Aim(5),
    "consul/catalog.nodes.after_change": Aim(5),
    "consul/health.critical.after_change": Aim(5),
    "services/dashboard.machines": Aim(10),
    "consul_kv/keys.top_level": Aim(3),
    "zookeeper/children": Aim(6),
    "etcd/range": Aim(1, PEER),
    "services/dns.A.one_more_instance": Aim(0.5),
    "services/balancer.Weighted": Aim(2, "services/balancer.RoundRobin"),
    "services/balancer.LeastOutstanding": Aim(2, "services/balancer.RoundRobin"),
    "locks/aio.counter.crowd": Aim(1.5, "locks/aio.put"),
    "locks/aio.queue.waiting_consumers": Aim(1.2, SMALL),
}
