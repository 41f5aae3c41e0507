"""A node or an agent that listens on all addresses sends each UDP answer from the address that got the query."""

import socket
import subprocess

import dns.message
import pytest

from tests.cluster.machines import network
from tests.consul.processes import COORDINATOR, Processes
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full

IPV4 = "10.77.0.1", "10.77.0.11"
IPV6 = "fd00::1", "fd00::11", "fe80::1%eth0", "fe80::11%eth0"
NODE_PORT, AGENT_PORT = 8601, 8602


def answers(address, port):
    """Queries through a connected socket, as resolvers do. Such a socket drops replies from other addresses."""
    family, kind, _, _, place = socket.getaddrinfo(address, port, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, kind) as link:
        link.settimeout(1)
        try:
            link.connect(place)
            link.send(dns.message.make_query("0a000007.addr.consul", "A").to_wire())
            return bool(dns.message.from_wire(link.recv(512)).answer)
        except OSError:
            return False


@pytest.mark.parametrize(("wildcard", "asked"), [("0.0.0.0", IPV4), ("[::]", IPV6 + IPV4)])
def test_every_address_answers(tmp_path, wildcard, asked):
    node = (
        "serve --data-dir=node --consul-address=127.0.0.1:8500 --dns-allow-remote "
        f"--dns-address={wildcard}:{NODE_PORT}"
    )
    agent = f"agent --nodes=127.0.0.1:8500 -node=a -data-dir=agent -http-port=8501 -dns-port={AGENT_PORT}"
    with network(2) as (server, client), Processes(tmp_path) as processes:
        for machine, further in (server, IPV4[1:] + IPV6), (client, ("fd00::2", "fe80::2")):
            for each in further:
                address = f"{each.partition('%')[0]}/64 nodad" if ":" in each else f"{each}/24"
                add = f"ip address add {address} dev eth0"
                subprocess.run([*machine.command, *add.split()], check=True)
        setting = f'-hcl=addresses {{ dns = "{wildcard}" }}'
        processes.start("node", *server.command, *COORDINATOR, *node.split())
        processes.start("agent", *server.command, *COORDINATOR, *agent.split(), setting)

        def silent():
            places = [(each, port) for each in asked for port in (NODE_PORT, AGENT_PORT)]
            return [place for place in places if not answers(*place)]

        with client.entered():
            wait_until(lambda: not silent(), 30, silent)
