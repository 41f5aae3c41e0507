"""An agent's DNS while more and more nodes hang."""

import dns.message
import dns.query
import dns.rcode
import pytest

from coordinator.agent.nodes import PROMPT_S
from tests.consul.agents import start_agent
from tests.consul.processes import Processes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]


def test_the_last_node_answers_new_names_and_silent_nodes_delay_nothing(cluster, tmp_path):
    with Processes(tmp_path / "programs") as processes:
        host, port = start_agent(processes, cluster, "db1").dns.split(":")

        def ask(number, timeout_s=PROMPT_S * 0.9):
            query = dns.message.make_query(f"{number:08x}.addr.consul", "A")
            return dns.query.udp(query, host, timeout_s, int(port))

        cluster.pause(1)
        cluster.pause(2)
        wait_until(lambda: "heartbeats" in processes.log("db1"), 60)
        assert all(ask(number).answer for number in range(1, 20))
        cluster.pause(3)
        # This query finds out that the last node is silent, too.
        assert ask(20, 10).rcode() == dns.rcode.SERVFAIL
        assert ask(21).rcode() == dns.rcode.SERVFAIL and ask(1).answer
        cluster.recover()
        wait_until(lambda: ask(21, 10).answer, 60)
