"""How a member treats messages that are lost, repeated, late or unusable."""

import asyncio

import pytest

from coordinator.consensus.codec import (
    Append,
    AppendAck,
    Payload,
    Probe,
    ProbeAck,
    SnapshotAck,
    SnapshotChunk,
    folder_notice,
    read_folder_notice,
)
from coordinator.consensus.notices import VoteConfirmed, encode_notice, read_notice
from tests.unit.consensus.stage import Stage


def skip_time(stage, monkeypatch, seconds):
    core = stage.engine.replica.core
    now = core.now
    monkeypatch.setattr(core, "now", lambda: now() + seconds)


async def test_a_probe_is_repeated_to_the_members_that_have_not_answered(tmp_path, monkeypatch):
    async with Stage(tmp_path, count=5) as stage:
        term = await stage.lead()
        for member in stage.others:
            stage.acknowledge(member, stage.engine.status.last_index)
        read = asyncio.create_task(stage.engine.read_barrier(10))
        await stage.until(lambda: stage.kept(Probe))
        probe = stage.take(Probe)[0]
        stage.receive(2, ProbeAck(term, probe.round))
        skip_time(stage, monkeypatch, 45)
        await stage.until(lambda: stage.kept(Probe))
        assert [stage.take(Probe, member) for member in (2, 3)] == [[], [probe]]
        assert not read.done()
        stage.receive(3, ProbeAck(term, probe.round))
        assert await read


async def test_entries_are_sent_again_if_a_follower_reports_a_gap(tmp_path):
    async with Stage(tmp_path) as stage:
        term = await stage.lead()
        stage.acknowledge(2, matched := stage.engine.status.last_index)
        for content in (b"lost", b"rejected"):
            stage.engine.propose(content)
            await stage.settle()
        stage.clear()
        stage.receive(2, AppendAck(term, True, matched + 1, matched + 1))
        await stage.settle()
        assert stage.take(Append, 2)[0].prev_index == matched


async def test_a_rejection_skips_only_the_entries_of_the_conflicting_term(tmp_path):
    async with Stage(tmp_path) as stage:
        stage.append(2, 2, (1, 0), 1, (1, b"a"), (2, b"b"), (2, b"c"))
        await stage.settle()
        stage.append(3, 3, (4, 3), 1)
        await stage.settle()
        assert stage.take(AppendAck, 3) == [AppendAck(3, True, 4, 3)]


async def test_of_entries_that_begin_within_the_snapshot_only_the_new_are_applied(tmp_path):
    contents = [b"%d" % number for number in range(21)]
    entries = [(1, content) for content in contents]
    async with Stage(tmp_path) as stage:
        object.__setattr__(stage.settings, "retained_entries", 2)
        stage.append(2, 1, (1, 0), 21, *entries[:-1])
        await stage.settle()
        await stage.engine.compact_now()
        assert stage.engine.replica.core.first_index > 2
        stage.append(2, 1, (1, 0), 22, *entries)
        await stage.settle()
        assert stage.application.contents == contents


def test_a_notice_that_cannot_be_decoded_is_ignored():
    for read, message in (
        (read_notice, encode_notice(VoteConfirmed(1, 1))),
        (read_folder_notice, folder_notice(1 << 40)),
    ):
        assert read(message) is not None
        assert read(Payload(message.content[:-1])) is None


# Receiving a snapshot.


def chunk(offset, content, size=1_000):
    return SnapshotChunk(
        term=4, index=50, snapshot_term=4, size=size, offset=offset, content=content
    )


@pytest.mark.parametrize("size", [0, 1_001])
async def test_a_chunk_that_is_empty_or_exceeds_its_snapshot_is_dropped(tmp_path, size):
    async with Stage(tmp_path) as stage:
        stage.receive(2, chunk(0, bytes(size)))
        stage.receive(2, chunk(0, b"abc"))
        await stage.until(lambda: stage.kept(SnapshotAck))
        assert stage.take(SnapshotAck) == [SnapshotAck(4, 50, 3, False)]


async def test_chunks_beyond_the_queue_are_dropped_and_requested_once(tmp_path):
    async with Stage(tmp_path) as stage:
        queued = 2 * stage.settings.snapshot_chunks_in_flight_max + 1
        for offset in range(queued + 5):
            stage.receive(2, chunk(offset, b"x"))
        await stage.until(lambda: SnapshotAck(4, 50, queued, False) in stage.kept(SnapshotAck))
        assert [ack.offset for ack in stage.take(SnapshotAck) if ack.resend] == [queued]


async def test_a_snapshot_above_the_limit_stops_the_member(tmp_path):
    async with Stage(tmp_path) as stage:
        stage.receive(2, chunk(0, b"x", size=stage.settings.snapshot_size_bytes_max + 1))
        (failure,) = stage.failures
        assert "this member takes at most" in str(failure)


async def test_a_snapshot_that_cannot_be_stored_stops_the_member(tmp_path):
    async with Stage(tmp_path) as stage:
        stage.append(2, 4, (1, 0), 1)
        await stage.settle()
        stage.disk.crash_at = 0
        stage.receive(2, chunk(0, b"x"))
        await stage.until(lambda: stage.failures)
        assert "can't install the leader's snapshot" in str(stage.failures[0])
        assert not stage.kept(SnapshotAck)


# Sending a snapshot.


@pytest.fixture
async def sending(tmp_path):
    """A leader that has sent member 3 as many chunks of a snapshot as it may without an answer."""
    async with Stage(tmp_path) as stage:
        object.__setattr__(stage.settings, "retained_entries", 2)
        object.__setattr__(stage.settings, "snapshot_chunks_in_flight_max", 1)
        await stage.lead()
        for number in range(20):
            stage.engine.propose(b"content %d" % number)
        await stage.settle()
        stage.acknowledge(2, stage.engine.status.last_index)
        await stage.settle()
        await stage.engine.compact_now()
        await stage.until(lambda: stage.kept(SnapshotChunk))
        yield stage


async def test_an_answer_about_another_snapshot_does_not_advance_the_transfer(sending):
    (first,) = sending.take(SnapshotChunk)
    sending.receive(3, SnapshotAck(first.term, first.index - 1, first.size, False))
    sending.receive(3, SnapshotAck(first.term, first.index, len(first.content), False))
    await sending.until(lambda: sending.kept(SnapshotChunk))
    assert sending.take(SnapshotChunk)[0].offset == len(first.content)


async def test_a_chunk_without_an_answer_is_sent_again(sending, monkeypatch):
    (first,) = sending.take(SnapshotChunk)
    skip_time(sending, monkeypatch, sending.settings.silence_ms_max / 1_000 + 1)
    sending.engine.replica.sender.feed(3)
    await sending.until(lambda: sending.kept(SnapshotChunk))
    assert sending.take(SnapshotChunk) == [first]
