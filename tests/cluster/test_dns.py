"""DNS of real nodes, queried with dnspython's resolver over UDP and TCP."""

import json

import dns.flags
import dns.message
import dns.query
import dns.resolver
import pytest

from coordinator_client import Client, connect
from tests.cluster.dns_clients import PAY, find, resolver_of, wait_for
from tests.cluster.harness import Cluster

pytestmark = pytest.mark.full


def fill(client: Client, count: int) -> set[str]:
    """Registers instances of one service; returns their addresses."""
    addresses = set()
    for n in range(count):
        address = f"10.7.{n >> 8}.{n & 255}"
        addresses.add(address)
        value = json.dumps({"address": address, "port": 80})
        client.put(f"/services/many/instances/{n}", value)
    return addresses


def test_every_node_returns_an_instance_until_it_ends(shared_cluster: Cluster) -> None:
    everyone = range(1, 4)
    with connect(shared_cluster.endpoints) as client:
        with client.register("pay", "10.0.0.7", 8080, tags=["blue"], metadata={"a": "b"}) as mine:
            for i in everyone:
                wait_for(shared_cluster, i, {"10.0.0.7"})
                for tcp in (False, True):
                    assert find(shared_cluster, i, f"blue.{PAY}", "A", tcp=tcp) == {"10.0.0.7"}
                    services = find(shared_cluster, i, PAY, "SRV", tcp=tcp)
                    assert services == {"1 1 8080 0a000007.addr.coordinator."}
                    assert find(shared_cluster, i, PAY, "TXT", tcp=tcp) == {'"a=b"'}
                    assert find(shared_cluster, i, PAY, "AAAA", tcp=tcp) == set()
                target = find(shared_cluster, i, "0a000007.addr.coordinator.", "A")
                assert target == {"10.0.0.7"}
            mine.set_state("maintenance")
            for i in everyone:
                wait_for(shared_cluster, i, set())
        for i in everyone:
            wait_for(shared_cluster, i, None)


def test_five_hundred_instances(shared_cluster: Cluster) -> None:
    name = "many.service.coordinator."
    with connect(shared_cluster.endpoints) as client:
        addresses = fill(client, 500)
    for i in range(1, 4):
        # The resolver repeats a query over TCP if the answer was truncated.
        wait_for(shared_cluster, i, addresses, name)
        services = find(shared_cluster, i, name, "SRV")
        assert services is not None and len(services) == 500
        host, _, port = shared_cluster.nodes[i - 1].gateways["dns"].rpartition(":")
        asked = dns.message.make_query(name, "SRV", use_edns=0, payload=1232)
        part = dns.query.udp(asked, host, 5, int(port))
        assert part.flags & dns.flags.TC and 15 < len(part.answer[0]) == len(part.additional)
        whole = dns.query.tcp(asked, host, 5, int(port))
        assert not whole.flags & dns.flags.TC and len(whole.additional) == 500
        assert {str(rrset[0]) for rrset in whole.additional} == addresses


def test_a_restarted_node_answers_again(cluster: Cluster) -> None:
    name = "many.service.coordinator."
    with connect(cluster.endpoints) as client:
        addresses = fill(client, 3)
        wait_for(cluster, 1, addresses, name)
        cluster.kill(1)
        with pytest.raises(dns.resolver.LifetimeTimeout):
            resolver_of(cluster, 1).resolve(name, "A", lifetime=0.3)
        client.delete("/services/many/instances/0")
        addresses.remove("10.7.0.0")
    for i in (2, 3):
        wait_for(cluster, i, addresses, name)
    cluster.restart(1)
    wait_for(cluster, 1, addresses, name)
