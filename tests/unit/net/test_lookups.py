"""What `coordctl doctor` learns about the system's real resolver."""

import asyncio

import pytest

from coordinator.net import lookups
from coordinator_common.names import NAMES, Names
from tests.support.name_servers import NameServers, ran_in_namespace


@pytest.mark.full
def test_only_faults_of_the_resolver_are_reported_and_they_end(request, monkeypatch):
    if ran_in_namespace(request):
        return
    named, numeric = (
        lookups.Lookups(lambda: ["n2.test:1"]),
        lookups.Lookups(lambda: ["127.0.0.2:1"]),
    )
    of_checks = Names()

    async def probed():
        await named.probe(1)
        return named.fault()

    async def check(*hosts):
        await asyncio.gather(
            *(of_checks.resolve_async(each, 1, 9, 9) for each in hosts), return_exceptions=True
        )

    async def run(dns):
        dns.addresses = {f"{each}.test": ["127.0.0.2"] for each in ("n2", "a", "b", "c", "d")}
        dns.delay_s = {"a.test": 1}
        await check("a.test")
        assert not numeric.fault()
        await check("gone.test", "lost.test")
        assert not await probed()
        dns.failing = {"n2.test"}
        assert "n2.test failed" in await probed()
        dns.failing = set()
        assert not await probed()
        dns.failing = {f"{each}.test" for each in "abcd"}
        await check("a.test")
        assert not numeric.fault()
        await check(*dns.failing)
        assert "4 of 7 names failed" in numeric.fault()
        dns.failing = set()
        await check("b.test", "c.test", "d.test")
        assert not numeric.fault()
        dns.silent = {1}
        assert "n2.test took" in await probed()
        await check("b.test", "c.test", "d.test")
        await NAMES.resolve_async("n2.test", 1, 9, 9)
        assert "5 of 7 names" in numeric.fault()
        monkeypatch.setattr(lookups, "RECENT_S", 0)
        assert not named.fault()

    with NameServers("timeout:2") as dns:
        asyncio.run(run(dns))
