"""A clone holds back every gateway that calls other programs, and a restore names these programs."""

import asyncio
import json
from pathlib import Path

import pytest

import coordinator
from coordinator.node.serving.clone import KEY, MARK
from coordinator.plugins.interface import Gateway
from coordinator.server.gateways import GATEWAYS
from coordinator.state.commands import DeleteRange, Put, Selector, Write
from coordinator.state.machine import StateMachine
from coordinator.tools.recovery.receivers import receivers
from coordinator_common.webhook_keys import definition_key
from tests.support.bus import Bus
from tests.support.hosting import Hosted
from tests.support.layers import HOSTED
from tests.support.waiting import until
from tests.unit.state.workload import bundle

DIALING = "net.outbound", "coordinator_common.dialing", "aiohttp.ClientSession"
HARMLESS = {
    "coordinator.features.doctor",  # It connects only to the cluster's own members.
    "coordinator.gateways.consul.acl",  # It only fetches an issuer's public keys, for a client's login.
    "coordinator.gateways.dns",  # It asks only the configured resolvers, on behalf of a client.
}


@pytest.mark.parametrize("clone", [False, True])
async def test_only_a_clone_holds_tasks_and_only_until_its_key_is_deleted(clone):
    started = set()

    def gateway(name):
        async def run():
            started.add(name)
            await asyncio.Future()

        return Gateway(name, lambda host: host.task(name, run), reaches_out=name == "outer")

    async with Bus("a") as bus:
        (node,) = bus.nodes
        await node.propose(MARK if clone else Write(Put(KEY, b"")), node.timing.deadline())
        async with Hosted(node, gateway("outer"), gateway("inner")):
            await until(lambda: "inner" in started)
            assert ("outer" not in started) == clone
            await node.propose(Write(DeleteRange(Selector(KEY))), node.timing.deadline())
            await until(lambda: "outer" in started)


def test_each_package_that_connects_has_a_gateway_that_a_clone_holds():
    root = Path(coordinator.__file__).parent
    connecting = {
        ".".join(file.parent.relative_to(root.parent).parts)
        for package in HOSTED
        for file in (root / package).rglob("*.py")
        if any(word in file.read_text() for word in DIALING)
    }
    held = {each.setup.rpartition(".")[0] for each in GATEWAYS if each.reaches_out}
    assert connecting - held == HARMLESS


def test_receivers_are_named_without_secrets_among_invalid_keys():
    url = "https://127.0.0.1:8/secret?secret"
    values = {
        definition_key("a"): {"url": url, "secret": "secret"},
        definition_key("b"): {"url": url, "secret": "", "paused": True},
        definition_key("c"): {"url": "http://user:secret@127.0.0.1/", "secret": ""},
        definition_key("d"): [],
        b"/services/a/instances/a": {"metadata": 1},
        b"/services/a/instances/b": 1,
    } | {b"/services/s%02d/instances/a" % n: {"metadata": {"refresh": "/"}} for n in range(22)}
    machine = StateMachine()
    machine.apply(bundle([Write(Put(k, json.dumps(v).encode())) for k, v in values.items()]))
    webhook, refreshes = receivers(machine)
    assert webhook == "webhook a at 127.0.0.1:8" and refreshes.endswith("s19 and 2 more")
