"""Faults of the network that last all day. Each function begins one, in a namespace from `ran_in_namespace`."""

import asyncio
import subprocess
from pathlib import Path
from unittest.mock import patch

from tests.cluster.registrants import HOST
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import restart
from tests.ordinary_day.judge import BROKEN_LINK
from tests.ordinary_day.production import NAME
from tests.ordinary_day.safeguards import scrape
from tests.support.name_servers import NameServers, inside

LOOKUP_S = 5
"""The resolver's default timeout for one name server, in resolv.conf(5)."""
WEBHOOK_REQUEST_S = 10
"""The default of `webhook_request_ms`, after which a node that can't reach the receiver asks another member."""
FIRST_USER = 60_001
SILENCE = "lookup 100"
"""This routing table sends all packets into a cable at whose end nobody listens."""


async def dead_name_server(day: Day) -> None:
    """The first of two name servers dies, so each lookup of a member, a node, a check's or a webhook's host takes 5 s.

    Foreign clients would be slow whatever the cluster does, so they and the test's links get the address at once.
    """

    def at_once(loop, host, *more, real=asyncio.BaseEventLoop.getaddrinfo, **named):
        return real(loop, HOST if host == NAME else host, *more, **named)

    def was_felt() -> None:
        assert servers.asked[NAME], "nobody has asked a name server"

    day.enter_context(patch.object(asyncio.BaseEventLoop, "getaddrinfo", at_once))
    servers = day.enter_context(NameServers())
    servers.addresses[NAME], servers.silent = [HOST], {1}
    subprocess.run(["mount", "--bind", "/dev/null", "/etc/hosts"], check=True)
    day.webhook_lookup_s = LOOKUP_S
    day.callback(was_felt)


async def broken_link(day: Day) -> None:
    """One follower reaches neither the other follower nor any instance. It still reaches the leader and its callers.

    The nodes share an address, so the routing rules tell their sockets apart by their users.
    """

    def was_felt() -> None:
        assert "can't reach" in one.log.read_text(), "no probe has met the broken link"

    assert inside(), "the rules must not replace the machine's own"
    nodes = day.production.nodes
    (leader,) = [node for node in nodes if (await scrape(node))["is_leader"]]
    one, other = day.restartable = [node for node in nodes if node is not leader]
    for user, node in enumerate((one, other), FIRST_USER):
        node.socket_user = user
        await restart(day, node)
    from_one, from_other = (f"uidrange {n.socket_user}-{n.socket_user}" for n in (one, other))
    rules = [
        *(f"{from_one} sport {port} lookup local" for port in one.ports.values()),
        f"{from_one} dport {leader.ports['peer']} lookup local",
        f"{from_one} {SILENCE}",
        f"{from_other} dport {one.ports['peer']} {SILENCE}",
        "lookup local",
    ]
    commands = [
        "link add cable type veth peer name end",
        "link set cable arp off up",
        "link set end up",
        # If the cable had only its IPv6 address, the resolver would leave out IPv4 (AI_ADDRCONFIG).
        "address add 10.77.0.1/32 dev cable",
        f"route add default dev cable src {HOST} table 100",
        *(f"rule add priority {number} {rule}" for number, rule in enumerate(rules, 1)),
        "rule delete priority 0",
    ]
    Path("/proc/sys/net/ipv4/conf/default/route_localnet").write_text("1")
    day.enter_context(day.judge.during(BROKEN_LINK))
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
    day.webhook_detour_s = WEBHOOK_REQUEST_S
    day.callback(was_felt)
