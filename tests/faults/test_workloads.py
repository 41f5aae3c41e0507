"""The workers count a write as refused only if no node has seen it."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from tests.faults import gateway_workload
from tests.faults.consul_workload import ConsulWorker
from tests.faults.workload import Trace
from tests.faults.znode_workload import PREFIX
from tests.support.dying_server import dying_server
from tests.support.waiting import until


def http_worker(address, trace):
    return gateway_workload.HttpWorker("/", [SimpleNamespace(client=address)], trace, "")


def consul_worker(address, trace):
    worker = ConsulWorker("s", f"{PREFIX}/", [address], trace, "")
    worker._get = worker._swap = worker._hold = worker._set
    return worker


@pytest.mark.parametrize("reset", [False, True])
@pytest.mark.parametrize("worker", [http_worker, consul_worker])
async def test_a_write_whose_node_dies_has_an_unknown_outcome(worker, reset, monkeypatch):
    monkeypatch.setattr(gateway_workload, "PAUSE_S", 0)
    trace = Trace()
    async with dying_server(reset=reset) as (address, bodies):
        working = asyncio.create_task(worker(address, trace).run(asyncio.Event()))
        await until(lambda: trace.refused or working.done())
        working.cancel()
        with suppress(asyncio.CancelledError):
            await working
    (seen,) = map(bytes.decode, bodies)
    assert seen not in trace.refused
    assert [(each.input.value, each.output) for each in trace.registers] == [(seen, None)]
