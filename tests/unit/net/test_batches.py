"""A batch by itself, and in a pipeline. `test_batch_twins.py` compares batches with single calls."""

import asyncio
from dataclasses import replace

import pytest

from coordinator.net.batches import Batch, may_share_deadline
from coordinator.net.rpc import SplitMethod
from tests.support.wired_member import PIPELINE, Ask, wired_member

pytestmark = [pytest.mark.virtual_clock, pytest.mark.usefixtures("work_clock")]


class Reads:
    """Runs a batch of reads, each of which is only the flag `local`, and notes how they end."""

    def __init__(self, **requests: bool) -> None:
        self.waits: dict[bool, asyncio.Future] = {}
        self.ends: list[tuple[str, object]] = []
        self.batch = Batch(requests, self, "")
        self.batch.run(SplitMethod(self._begin), None, self.failed)

    def _begin(self, _, batch):
        return batch.begin_reads(
            lambda local, readable: readable(local, local=local, deadline=0), self._readable
        )

    def _readable(self, value, *, local, deadline, count):
        assert local not in self.waits
        self.waits[local] = asyncio.Future()
        return self.waits[local]

    def succeeded(self, results):
        self.ends += results

    def failed(self, call, error):
        self.ends.append((call, type(error)))


@pytest.mark.parametrize(
    ("first_s", "other_s", "shares"),
    [
        (None, None, True),
        (None, 5, False),
        (5, None, False),
        (5, 4.995, True),
        (5, 5.02, False),
        (0.1, 0.0995, True),
        (0.1, 0.095, False),
        (0, 0.001, False),
    ],
)
def test_only_nearly_equal_timeouts_share_a_deadline(first_s, other_s, shares):
    assert may_share_deadline(first_s, other_s) is shares


async def test_local_and_linearizable_reads_wait_apart():
    reads = Reads(a=True, b=False, c=True)
    reads.waits[True].set_result(None)
    await asyncio.sleep(0)
    assert reads.ends == [("a", True), ("c", True)]
    assert not reads.batch.done()
    reads.waits[False].set_exception(KeyError())
    await reads.batch
    assert reads.ends[2:] == [("b", KeyError)]


async def test_a_wait_is_given_up_with_its_last_read():
    reads = Reads(a=False, b=False)
    assert reads.batch.withdraw("a") is None
    assert reads.batch.withdraw("b") is reads.waits[False]
    reads.waits[False].cancel()
    await reads.batch
    assert reads.ends == [("a", asyncio.CancelledError), ("b", asyncio.CancelledError)]


async def test_cancelling_a_batch_cancels_its_calls():
    reads = Reads(a=False, b=True)
    reads.batch.cancel()
    await asyncio.sleep(0)
    assert reads.ends == [("a", asyncio.CancelledError), ("b", asyncio.CancelledError)]


@pytest.mark.parametrize(
    "limit", [{"pipeline_calls_max": 5}, {"pipeline_size_bytes_max": 2_400}], ids=["calls", "size"]
)
async def test_a_batch_ends_at_the_limits_of_its_pipeline(limit):
    async with wired_member(**limit) as member:
        client = await member.connect()
        member.hold()
        put = Ask(PIPELINE, "put", b"/a/0", bytes(500), member.token("ann"))
        # Refused calls must give their room back.
        answers = client.send([replace(put, key=b"/b/0")] * 4 + [put] * 12)
        await asyncio.sleep(0.01)
        assert member.node.open_proposals == 5
        member.release()
        await asyncio.sleep(0.01)
        assert [bool(answer.code) for answer in answers] == [True] * 4 + [False] * 12
        assert member.batches
