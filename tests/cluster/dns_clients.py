"""Asks the DNS gateway of real nodes, with a resolver and with dig."""

import re
import subprocess
from dataclasses import dataclass, field

import dns.flags
import dns.message
import dns.query
import dns.resolver

from tests.cluster.harness import Cluster, wait_until

PAY = "pay.service.coordinator."


def resolver_of(cluster: Cluster, i: int) -> dns.resolver.Resolver:
    """A resolver without a cache that only queries node `i`."""
    resolver = dns.resolver.Resolver(configure=False)
    host, _, port = cluster.nodes[i - 1].gateways["dns"].rpartition(":")
    resolver.nameservers = [host]
    resolver.port = int(port)
    resolver.use_edns(0, 0, 1232)
    return resolver


def find(cluster: Cluster, i: int, name: str, type: str, *, tcp: bool = False) -> set[str] | None:
    """Returns the answer of node `i`, or None if the name does not exist."""
    try:
        answer = resolver_of(cluster, i).resolve(
            name, type, tcp=tcp, raise_on_no_answer=False, search=False
        )
    except dns.resolver.NXDOMAIN:
        return None
    return {rdata.to_text() for rdata in answer}


def wait_for(
    cluster: Cluster, i: int, expected: set[str] | None, name: str = PAY, type: str = "A"
) -> None:
    """Waits until node `i` returns exactly this answer."""
    seen: list[set[str] | None] = [set()]

    def is_expected() -> bool:
        try:
            seen[0] = find(cluster, i, name, type)
        except dns.resolver.NoNameservers, dns.resolver.LifetimeTimeout:
            return False  # A node fails queries while it is still loading its state or is busy.
        return seen[0] == expected

    wait_until(is_expected, 60.0, lambda: f"node {i} returns {seen[0]}, not {expected}")


DOMAIN = "coordinator."
SECTION = re.compile(r";; (?:OPT )?(\w+)(?: PSEUDO)?(?: SECTION|SECTION):")


@dataclass
class Reply:
    """The output of dig."""

    status: str = ""
    flags: frozenset[str] = frozenset()
    records: dict[str, set[str]] = field(default_factory=dict)
    """The records of each section, in the form `name type data`."""
    text: str = ""

    def data(self, section: str = "ANSWER") -> set[str]:
        """The data of the records in a section, without names and types."""
        return {record.split(" ", 2)[2] for record in self.records.get(section, ())}


def dig(cluster: Cluster, node: int, *words: str) -> Reply:
    host, _, port = cluster.nodes[node - 1].gateways["dns"].rpartition(":")
    command = ["dig", f"@{host}", "-p", port, "+time=5", "+tries=1", "+norecurse", *words]
    text = subprocess.run(command, capture_output=True, text=True, timeout=30).stdout
    reply, section = Reply(text=text), ""
    for line in text.splitlines():
        if found := re.search(r"status: (\w+)", line):
            reply.status = found[1]
        elif found := re.match(r";; flags: ([^;]*);", line):
            reply.flags = frozenset(found[1].split())
        elif found := SECTION.match(line):
            section = found[1]
        elif line and not line.startswith(";"):
            name, ttl, _, type, data = line.split(None, 4)
            assert ttl == "0", "nobody set dns_ttl_s"
            reply.records.setdefault(section, set()).add(f"{name} {type} {data}")
    return reply
