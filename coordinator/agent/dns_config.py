"""Consul's setting `dns_config`, and the parameters that the agent derives from it for each DNS query to a node."""

import math
from typing import Annotated, Literal

from msgspec import Meta, field

from coordinator.gateways.consul.documents import Document
from coordinator.gateways.consul.durations import SECOND, Duration
from coordinator.gateways.dns.names import Labels
from coordinator.gateways.dns.queries import AAAA, A, Query

_Count = Annotated[int, Meta(ge=0, lt=1 << 31)]
_KINDS = ("service", "instances", "node", "addr", "query")


class Soa(Document):
    min_ttl: _Count | None = None


class DnsConfig(Document):
    """The block `dns_config`. If a field is None, the nodes' default behaviour applies."""

    allow_stale: bool = True
    max_stale: Duration = Duration(0)
    only_passing: bool = False
    node_ttl: Duration | None = None
    service_ttl: dict[str, Duration] = field(default_factory=dict)
    soa: Soa = field(default_factory=Soa)
    a_record_limit: _Count = 0
    udp_answer_limit: _Count = 0
    enable_truncate: bool | None = None
    recursor_strategy: Literal["", "sequential", "random"] = ""
    recursor_timeout: Duration = Duration(2 * SECOND)

    def __post_init__(self) -> None:
        if self.recursor_timeout <= 0:
            raise ValueError("there must be a positive `recursor_timeout`")

    @property
    def age_s_max(self) -> float:
        """The maximum age, in seconds, of the data in a DNS answer."""
        return (max(self.max_stale.seconds, 0) or math.inf) if self.allow_stale else 0

    def parameters(self, query: Query, name: Labels, *, stream: bool) -> dict[str, int]:
        """Returns the parameters for `host_protocol.DNS`. `name` is the queried name without the domain."""
        found = {"passing": 1} if self.only_passing else {}
        if (ttl := self._ttl(name)) is not None:
            found["ttl"] = max(ttl // SECOND, 0)
        if self.soa.min_ttl is not None:
            found["negative-ttl"] = self.soa.min_ttl
        if query.type in (A, AAAA) and self.a_record_limit:
            found["limit"] = self.a_record_limit
        if not (stream or query.edns) and 0 < self.udp_answer_limit < found.get("limit", math.inf):
            found |= {"limit": self.udp_answer_limit, "truncate": int(bool(self.enable_truncate))}
        return found

    def _ttl(self, name: Labels) -> Duration | None:
        labels = [label.decode(errors="replace") for label in name]
        # Find the label that gives the kind of lookup, such as `service` in `web.service.dc1`. Use the last match,
        # because a service may itself have a name like `node`.
        kinds = [n for n, label in enumerate(labels) if n and label in _KINDS]
        at = kinds[-1] if kinds else len(labels)
        if labels[at : at + 1] in (["node"], ["addr"]):
            return self.node_ttl
        if labels[at : at + 1] == ["query"]:
            return self.service_ttl.get("*")
        if at == 2 and all(label.startswith("_") for label in labels[:2]):
            service = labels[0][1:]
        elif kinds:
            service = labels[at - 1]
        else:
            return None
        ttls = {pattern.lower(): ttl for pattern, ttl in self.service_ttl.items()}
        patterns = service, *(f"{service[:end]}*" for end in range(len(service), -1, -1))
        return next((ttls[pattern] for pattern in patterns if pattern in ttls), None)
