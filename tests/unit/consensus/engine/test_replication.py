"""Log replication. Member 1 leads; the tests play the followers."""

from pathlib import Path

import pytest

from coordinator.consensus.codec import Append, AppendAck
from tests.unit.consensus.stage import Stage


async def lead_with(stage: Stage, entries: int) -> int:
    """Makes member 1 the leader and proposes entries. Member 2 has the no-op; the messages are still in the outbox."""
    term = await stage.lead()
    stage.acknowledge(2, 2)
    await stage.settle()
    stage.clear()
    for number in range(entries):
        stage.engine.propose(b"%d" % number)
    return term


async def test_entries_are_sent_in_the_pass_of_their_proposal(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        term = await lead_with(stage, 3)
        stage.engine.replica.scheduler.run()
        (append,) = stage.take(Append, 2)
        assert (append.prev_index, append.prev_term, len(append.entries)) == (2, term, 3)


async def test_entries_in_flight_are_not_sent_again(tmp_path: Path) -> None:
    """An acknowledgement of an early entry does not cause later ones to be sent again."""
    async with Stage(tmp_path) as stage:
        await lead_with(stage, 0)
        for number in range(10):
            stage.engine.propose(b"%d" % number)
            await stage.settle()
        appends = stage.take(Append, 2)
        sent = [
            append.prev_index + offset
            for append in appends
            for offset in range(1, len(append.entries) + 1)
        ]
        assert sent == list(range(3, 13))
        for index in range(3, 13):
            stage.acknowledge(2, index)
            await stage.settle()
        assert not any(append.entries for append in stage.take(Append, 2))


@pytest.mark.ci
async def test_the_window_bounds_the_messages_in_flight(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead_with(stage, 0)
        for number in range(100):
            stage.engine.propose(b"%d" % number)
            await stage.settle()
        full = stage.settings.appends_in_flight_max
        sent = [append for append in stage.take(Append, 2) if append.entries]
        assert len(sent) == full
        stage.acknowledge(2, 2 + full)
        await stage.settle()
        rest = [append for append in stage.take(Append, 2) if append.entries]
        assert sum(len(append.entries) for append in rest) == 100 - full


async def test_the_window_bounds_the_bytes_in_flight(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead_with(stage, 0)
        for _ in range(20):
            stage.engine.propose(b"x" * 400_000)
        await stage.settle()
        sent = [append for append in stage.take(Append, 2) if append.entries]
        assert len(sent) == 11, "4 MiB, and the message that crosses them"


async def test_messages_are_small_and_a_large_entry_is_sent_alone(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead_with(stage, 0)
        for size in (10, 300_000, 300_000, 3_000_000, 10):
            stage.engine.propose(b"x" * size)
        await stage.settle()
        assert [len(append.entries) for append in stage.take(Append, 2)] == [2, 1, 1, 1]


async def test_a_new_commit_index_is_sent_at_once(tmp_path: Path) -> None:
    """A follower can apply without waiting for the next heartbeat or entry."""
    async with Stage(tmp_path) as stage:
        term = await lead_with(stage, 1)
        await stage.settle()
        stage.acknowledge(3, 2)
        await stage.settle()
        stage.clear()
        stage.acknowledge(2, 3)
        await stage.settle()
        assert stage.take(Append, 2) == [Append(term, 3, term, 3, (), True)]
        assert stage.take(Append, 3)[-1] == Append(term, 3, term, 3, (), True)
        stage.acknowledge(2, 3)
        await stage.settle()
        assert not stage.take(Append), "once"


async def test_back_pressure_delays_entries(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead_with(stage, 0)
        stage.transport.refusing = True
        stage.engine.propose(b"a")
        await stage.settle()
        stage.transport.refusing = False
        stage.engine.peer_writable(2)
        await stage.settle()
        (append,) = [append for append in stage.take(Append, 2) if append.entries]
        assert append.prev_index == 2


async def test_a_follower_is_probed_until_its_log_is_known(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        for number in range(30):
            stage.append(2, 1, (1 + number, min(number, 1)), 1, (1, b"%d" % number))
        await stage.settle()
        term = await stage.lead()
        (probe,) = stage.take(Append, 3)
        assert (probe.prev_index, probe.prev_term, len(probe.entries)) == (31, 1, 1)
        stage.engine.propose(b"new")
        await stage.settle()
        assert not stage.take(Append, 3), "one at a time"
        stage.receive(3, AppendAck(term, True, 31, 5))
        await stage.settle()
        (probe,) = stage.take(Append, 3)
        assert (probe.prev_index, probe.prev_term, len(probe.entries)) == (4, 1, 29)
        stage.receive(3, AppendAck(term, True, 31, 2))
        await stage.settle()
        assert not stage.take(Append, 3), "a repeated rejection has no effect"
        stage.acknowledge(3, 33)
        await stage.settle()
        stage.clear()
        stage.engine.propose(b"newer")
        stage.engine.replica.scheduler.run()
        (append,) = stage.take(Append, 3)
        assert append.prev_index == 33


async def test_a_late_rejection_does_not_undo_an_acknowledgement(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        term = await lead_with(stage, 5)
        await stage.settle()
        stage.acknowledge(2, 7)
        await stage.settle()
        stage.clear()
        stage.receive(2, AppendAck(term, True, 2, 2))
        await stage.settle()
        assert not stage.take(Append, 2)
        assert stage.engine.status.commit_index == 7


async def test_entries_in_flight_are_sent_again_after_a_new_connection(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        await lead_with(stage, 5)
        await stage.settle()
        stage.disconnect(2)
        stage.clear()
        stage.connect(2)
        await stage.settle()
        (append,) = stage.take(Append, 2)
        assert (append.prev_index, len(append.entries)) == (2, 5)


async def test_a_follower_without_a_log_receives_all_entries(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        term = await lead_with(stage, 5)
        await stage.settle()
        stage.acknowledge(2, 7)
        await stage.settle()
        stage.disconnect(2)
        stage.connect(2)
        stage.engine.propose(b"more")
        await stage.settle()
        stage.clear()
        stage.receive(2, AppendAck(term, True, 7, 2))
        await stage.settle()
        (append,) = stage.take(Append, 2)
        assert (append.prev_index, len(append.entries)) == (1, 7)


async def test_an_entry_of_an_earlier_term_is_committed_with_one_of_the_current_term(
    tmp_path: Path,
) -> None:
    """Copies on a majority are not enough (Ongaro 2014, section 3.6.2)."""
    async with Stage(tmp_path) as stage:
        stage.append(2, 1, (1, 0), 1, (1, b"old"))
        await stage.settle()
        await stage.lead()
        stage.acknowledge(2, 2)
        await stage.settle()
        assert stage.engine.status.commit_index == 1
        stage.acknowledge(2, 3)
        await stage.settle()
        assert stage.engine.status.commit_index == 3
        assert stage.application.contents == [b"old"]
