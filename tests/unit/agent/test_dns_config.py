"""Each agent answers DNS queries according to its own settings, even if several agents use the same node."""

import dns.asyncquery
import dns.flags
import dns.message
import dns.rcode
import pytest

from tests.support.waiting import until
from tests.unit.agent.conftest import Agent


@pytest.fixture(autouse=True)
async def services(consul):
    """Registers services. The last instance of `web` and the only instance of `db-main` have a warning."""
    for name, number, status in (
        *(("web", number, "passing") for number in (1, 2, 3)),
        ("web", 4, "warning"),
        ("db-main", 5, "warning"),
        ("api", 6, "passing"),
    ):
        body = {"Node": f"n{number}", "Address": f"10.0.0.{number}", "Service": {"Service": name}}
        check = {"Name": "a", "ServiceID": name, "Status": status}
        assert (await consul.put("catalog/register", body | {"Check": check})).status == 200
    assert (await consul.get("catalog/service/api")).json


def records(answer):
    return sorted(str(record) for each in answer.answer for record in each)


@pytest.mark.ci
async def test_only_passing_and_ttls_hold_for_their_agent_alone(agent, consul, tmp_path):
    other = Agent(tmp_path / "other", consul.port, name="db2")
    ttls = {"*": "5s", "w*": "6s", "we*": "7s", "API": "8s"}
    settings = {"only_passing": True, "service_ttl": ttls, "node_ttl": "9s", "soa": {"min_ttl": 4}}
    agent.write("dns", dns_config=settings)
    async with agent.running(), other.running():
        for asked, count, ttl in (other, 4, 0), (agent, 3, 7), (other, 4, 0):
            for name, kind in ("web.service.consul", "A"), ("_web._tcp.consul", "SRV"):
                answer = await asked.resolve(name, kind)
                assert (len(records(answer)), answer.answer[0].ttl) == (count, ttl)
        for name, ttl in ("api.service.dc1", 8), ("n1.node", 9), ("0a000001.addr.dc1", 9):
            assert (await agent.resolve(f"{name}.consul")).answer[0].ttl == ttl
        missing = await agent.resolve("db-main.service.consul")
        assert (missing.rcode(), missing.authority[0][0].minimum) == (dns.rcode.NXDOMAIN, 4)


async def test_domains(agent):
    agent.write("dns", domain="sd.example.", alt_domain="old")
    async with agent.running():
        for domain in "sd.example", "old":
            answer = await agent.resolve(f"api.service.{domain}", "SRV")
            assert records(answer)[0].endswith(f" 0a000006.addr.dc1.{domain}.")
            assert (await agent.resolve(f"no.service.{domain}")).rcode() == dns.rcode.NXDOMAIN
        assert records(await agent.resolve("6.0.0.10.in-addr.arpa", "PTR")) == [
            "n6.node.dc1.sd.example."
        ]


@pytest.mark.ci
@pytest.mark.parametrize("truncate", [True, False])
async def test_limits(agent, truncate):
    limits = {"a_record_limit": 3, "udp_answer_limit": 2, "enable_truncate": truncate}
    agent.write("dns", dns_config=limits)
    async with agent.running():
        answer = await agent.resolve("web.service.consul")
        assert len(records(answer)) == 3 and not answer.flags & dns.flags.TC
        assert len(records(await agent.resolve("web.service.consul", "SRV"))) == 4
        plain = dns.message.make_query("web.service.consul", "SRV")
        answer = await dns.asyncquery.udp(plain, "127.0.0.1", port=agent.dns_port, timeout=10)
        assert (len(records(answer)), bool(answer.flags & dns.flags.TC)) == (2, truncate)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("settings", "kept"),
    [({"max_stale": "1h"}, True), ({"max_stale": "1ms"}, False), ({"allow_stale": False}, False)],
)
async def test_old_answers(cable, tmp_path, settings, kept):
    agent = Agent(tmp_path, cable.port)
    agent.write("dns", dns_config=settings)
    async with agent.running():
        assert records(await agent.resolve("api.service.consul")) == ["10.0.0.6"]
        await cable.cut()
        await until(lambda: agent.host.nodes.down)
        code = (await agent.resolve("api.service.consul")).rcode()
        assert code == (dns.rcode.NOERROR if kept else dns.rcode.SERVFAIL)
