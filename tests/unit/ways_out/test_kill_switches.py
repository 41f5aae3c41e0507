"""Flags can be turned off even when the cluster is full, but this exception can't be used to add unlimited data."""

import asyncio
import json
from collections.abc import AsyncIterator

import pytest

from coordinator.errors import RequestError
from coordinator.settings.core import Limits
from coordinator.state.commands import (
    Compare,
    Op,
    Operator,
    Put,
    Selector,
    SetAlarm,
    Target,
    Txn,
    Write,
)
from coordinator.state.model import RaisedAlarm
from coordinator.ways_out.kill_switches import GROWTH_BYTES_MAX
from coordinator_common.flags.definitions import read, write
from coordinator_common.flags.switch import switch_off
from tests.support.bus import Bus
from tests.support.waiting import soon

pytestmark = pytest.mark.virtual_clock

KEY = b"/flags/a"
ON = {
    "variants": {"yes": True, "no": False},
    "defaultVariant": "yes",
    "targeting": {"if": [True, "yes", None]},
    "rollout": {"variant": "yes", "percent": 10},
}


def put(key: bytes = KEY, **changes: object) -> Put:
    return Put(key, json.dumps(ON | changes).encode())


OFF = put(state="DISABLED")


@pytest.fixture(params=["quota", "disks", "alarm"])
async def bus(request: pytest.FixtureRequest) -> AsyncIterator[Bus]:
    """A cluster that is out of space, with a flag and an ordinary key that has the same value."""
    async with Bus("abc", Limits(state_size_bytes_max=100_000)) as bus:
        assert await accepted(bus, put()) and await accepted(bus, put(b"/other"))
        if request.param == "quota":
            assert await accepted(bus, Put(b"/big", b"x" * 100_000))
        elif request.param == "alarm":
            await bus.nodes[0].propose(SetAlarm(RaisedAlarm(1, False), True), soon())
        else:
            bus.disk_free_bytes.update(dict.fromkeys(bus.disk_free_bytes, 0))
            for node in bus.nodes:
                await node._space.look()
        yield bus


async def accepted(bus: Bus, op: Op, node: int = 1) -> bool:
    try:
        await bus.nodes[node].propose(Write(op), soon())
    except RequestError as error:
        assert error.reason == "SPACE_QUOTA"
        return False
    return True


def if_at(bus: Bus, op: Put, older: int = 0) -> Txn:
    revision = bus.nodes[0].state.get(KEY).mod_revision - older
    return Txn((Compare(Selector(KEY), Operator.EQUAL, Target.MOD_REVISION, revision),), (op,))


async def test_each_way_of_turning_off_works_once(bus: Bus) -> None:
    changes: dict[str, object] = {}
    steps = (
        {"rollout": None},
        {"targeting": None},
        {"defaultVariant": "no"},
        {"state": "DISABLED"},
        {"state": "ENABLED", "targeting": {"if": ["switched off", "no"]}},
    )
    for number, step in enumerate(steps):
        before, changes = put(**changes), changes | step
        op = put(**changes)
        assert await accepted(bus, if_at(bus, op) if number % 2 else op, node=number // 2)
        assert bus.nodes[0].state.get(KEY).value == op.value
        assert not await accepted(bus, op) and not await accepted(bus, before)


async def test_the_switch_keeps_the_rule_and_is_the_last_change(bus: Bus) -> None:
    off = write(switch_off(read(put().value)))
    assert await accepted(bus, if_at(bus, Put(KEY, off)))
    for op in (Put(KEY, off), OFF, put(), put(defaultVariant="no", targeting=None, rollout=None)):
        assert not await accepted(bus, if_at(bus, op))


async def test_nothing_else_gets_through(bus: Bus) -> None:
    for op in (
        put(b"/flags/new", state="DISABLED"),
        put(b"/other", state="DISABLED"),
        put(state="DISABLED", metadata={"data": "x" * GROWTH_BYTES_MAX}),
        put(metadata={"a": 1}),
        Put(KEY, b"no JSON"),
        Put(KEY, b"[" * 1_000),
        Put(KEY, OFF.value, sequence=True),
        Put(KEY, OFF.value, keep_value=True),
        Txn((), (OFF, Put(b"/x", b""))),
        Txn((), (OFF,), (Put(b"/x", b""),)),
        if_at(bus, OFF, older=1),
    ):
        assert not await accepted(bus, op), op


async def test_of_many_writes_at_once_only_one_is_applied(bus: Bus) -> None:
    results = await asyncio.gather(*(accepted(bus, OFF, number % 3) for number in range(30)))
    assert sum(results) == 1
