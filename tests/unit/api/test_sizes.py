"""The reported sizes of prefixes match what counts towards the quota, however the measurement is divided up."""

import random
from collections import Counter

import pytest
from hypothesis import given

from coordinator.api import sizes
from coordinator.state import sizes as state_sizes
from coordinator.state.commands import Compact, DeleteRange, Put, Selector, Txn, UseVersion, Write
from coordinator.state.digest import RECORD_OVERHEAD_BYTES
from coordinator.state.machine import StateMachine
from coordinator.work.scheduler import TURN_S
from coordinator_client.pb import kv_pb2
from tests.support.bus import Bus
from tests.support.waiting import soon
from tests.unit.state.archive_commands import random_command, run
from tests.unit.state.workload import examples, seeds

pytestmark = pytest.mark.virtual_clock


@examples(30)
@given(seeds)
def test_the_sizes_of_all_keys_are_those_of_the_state(seed):
    chance, machine = random.Random(seed), StateMachine()
    run(machine, UseVersion(3))
    for step in range(60):
        run(machine, random_command(chance, machine.revision), time_ms=step + 1)
        machine.tidy(chance.randrange(3))
    found, changes_max = [], chance.choice((1, 2, 100))
    while not found or found[-1].until_revision:
        key, after = (found[-1].key, found[-1].until_revision) if found else (b"", 0)
        found += machine.sizes(Selector(key, b""), after, changes_max)
    gaps = sum(gap.size_bytes for gap in machine.archive.gaps.between(b"", b"\xff"))
    past = machine.history_size_bytes + machine.archive_size_bytes
    assert sum(each.history_size_bytes for each in found) == past - gaps
    assert sum(each.size_bytes for each in found) == machine.size_bytes - past
    assert sum(each.size_bytes > 0 for each in found) == machine.key_count


@pytest.mark.parametrize(
    ("key", "prefix", "depth", "group"),
    [
        (b"/a/b/c", b"", 1, b"/a/"),
        (b"/a/b/c", b"/", 1, b"/a/"),
        (b"/a/b/c", b"/a", 1, b"/a/b/"),
        (b"/a/b/c", b"/a/", 1, b"/a/b/"),
        (b"/a/b/c", b"", 2, b"/a/b/"),
        (b"/a/b/c", b"", 9, b"/a/b/c"),
        (b"/a/", b"", 1, b"/a/"),
        (b"/a", b"/a", 1, b"/a"),
    ],
)
def test_keys_are_grouped_at_slashes(key, prefix, depth, group):
    assert sizes.prefix_of(key, len(prefix), depth) == group


async def pages_of(node):
    pages = [await sizes.measure(node, kv_pb2.SizesRequest())]
    while pages[-1].HasField("next"):
        pages.append(await sizes.measure(node, kv_pb2.SizesRequest(start=pages[-1].next)))
    return pages


def totals(pages):
    found = Counter()
    for each in (each for page in pages for each in page.prefixes):
        found[each.prefix, "keys"] += each.keys
        found[each.prefix, "size"] += each.size_bytes
        found[each.prefix, "history"] += each.history_size_bytes
    return found


async def test_many_keys_and_many_changes_are_measured_in_short_turns(work_clock, monkeypatch):
    async with Bus("a") as bus:
        (node,) = bus.nodes
        many = Txn((), tuple(Put(b"/many/%03d" % number, b"x") for number in range(200)))
        await node.propose(Write(Put(b"/gone/1", b"")), soon())
        gone = await node.propose(Write(DeleteRange(Selector(b"/gone/1"))), soon())
        await node.propose(Compact(gone.revision), soon())
        for op in (many, *[Put(b"/hot", b"")] * 200):
            await node.propose(Write(op), soon())
        whole = totals(await pages_of(node))
        assert {prefix for prefix, _ in whole} == {b"/hot", b"/many/"}
        assert whole[b"/many/", "keys"] == 200
        assert whole[b"/hot", "history"] == 399 * (len(b"/hot") + RECORD_OVERHEAD_BYTES)
        monkeypatch.setattr(sizes, "PAGE_KEYS_MAX", 70)
        monkeypatch.setattr(sizes, "CHANGES_MAX", 2)
        work_clock.charge(monkeypatch, state_sizes, "size_of_key", 2**-10)
        with work_clock.turns() as turns_s:
            pages = await pages_of(node)
    assert len(pages) == 5 and totals(pages) == whole
    assert len(turns_s) > 20 and max(turns_s) <= 3 * TURN_S
