"""Sessions end, and only when they should, although the leader's own proposals or its policy fail."""

import asyncio
from unittest.mock import Mock

import pytest

from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.node.sessions import endings
from coordinator.node.sessions.deadlines import PART_SESSIONS
from coordinator.node.sessions.policy import KeepNothing
from coordinator.node.sessions.silences import NOTE_PAUSE_S, SilenceNotes
from coordinator.state.commands import SessionClose, SessionOpen
from tests.support.bus import Bus
from tests.support.waiting import soon, until

pytestmark = pytest.mark.virtual_clock

REFUSAL = RequestError(Status.UNAVAILABLE, "BUSY", "try again")


@pytest.fixture
async def leader():
    async with Bus() as bus:
        yield bus.nodes[0]


def refuse_at_once(command):
    raise REFUSAL


def refuse_later(command):
    outcome = asyncio.get_running_loop().create_future()
    outcome.set_exception(REFUSAL)
    return outcome


@pytest.mark.parametrize("refuse", [refuse_at_once, refuse_later])
async def test_after_a_refused_expiry_a_session_can_be_renewed_or_ends(leader, monkeypatch, refuse):
    with monkeypatch.context() as patch:
        patch.setattr(leader._sessions._expirer._endings, "_expire", Mock(side_effect=refuse))
        for id in (7, 8):
            await leader.propose(SessionOpen(id, 2_000), soon())
        await asyncio.sleep(3)
        assert leader.state.session(8) is not None
        assert [each.ttl_ms for each in await leader.keep_alive([7], soon())] == [2_000]
    await until(lambda: leader.state.session(8) is None)
    assert leader.state.session(7) is not None


@pytest.mark.parametrize("method", ["judge", "keep"])
async def test_a_session_ends_although_the_policy_fails(leader, method):
    policy = leader._sessions._expirer._endings._policy = KeepNothing()
    setattr(policy, method, failing := Mock(side_effect=ValueError))
    await leader.propose(SessionOpen(7, 200), soon())
    await until(lambda: leader.state.session(7) is None)
    failing.assert_called_once()


async def test_a_check_that_fails_forgets_no_due_session(leader, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(endings.Endings, "_groups", failing := Mock(side_effect=ValueError))
        await leader.propose(SessionOpen(7, 200), soon())
        await until(lambda: failing.called)
    await until(lambda: leader.state.session(7) is None)


async def test_more_sessions_than_fit_into_a_command_all_end(leader, monkeypatch):
    monkeypatch.setattr(endings, "EXPIRE_IDS_MAX", 2)
    policy = leader._sessions._expirer._endings._policy = Mock(wraps=KeepNothing())
    await asyncio.gather(*(leader.propose(SessionOpen(id, 200), soon()) for id in range(1, 6)))
    await until(lambda: leader.state.session_count == 0)
    assert [len(call.args[1]) for call in policy.keep.call_args_list] == [2, 2, 1]


async def test_the_deadlines_of_closed_sessions_are_dropped_and_others_kept(leader):
    await leader.propose(SessionOpen(1, 5_000), soon())
    ids = range(2, PART_SESSIONS + 10)
    await asyncio.gather(*(leader.propose(SessionOpen(id, 60_000), soon()) for id in ids))
    await asyncio.gather(*(leader.propose(SessionClose(id), soon()) for id in ids))
    await until(lambda: len(leader._sessions._expirer._deadlines._heap) == 1, 4)
    await until(lambda: leader.state.session(1) is None)


class Log:
    """The notes of a leader on the silent session 7. The test decides the outcome of each proposal."""

    def __init__(self):
        self.refusing = False
        self.proposed = []
        self.notes = SilenceNotes(2, True, self._propose, lambda: 1, lambda now: ())
        self.notes.add(7, 1.0)

    def _propose(self, command):
        if self.refusing:
            raise REFUSAL
        self.proposed.append(command.silences)
        self.outcome = asyncio.get_running_loop().create_future()
        return self.outcome


async def test_a_note_of_silence_is_repeated_if_it_was_refused_or_may_be_lost():
    log = Log()
    for log.refusing in (True, False):
        log.notes.write()
    log.outcome.set_exception(OutcomeUnknown("nobody knows"))
    await asyncio.sleep(2 * NOTE_PAUSE_S)
    log.notes.write()
    assert [note.silent for note in log.proposed] == [((7, -1_000),)] * 2


async def test_a_session_noted_as_silent_is_confirmed_only_once_the_log_says_otherwise():
    log = Log()
    log.notes.write()
    log.outcome.set_result(None)
    log.notes.heard(7)
    assert not await log.notes.retracted([7], soon())
    assert await log.notes.retracted([8], soon())
    assert log.proposed[-1].heard == (7,)
    log.outcome.set_result(None)
    assert await log.notes.retracted([7], soon())


async def test_a_session_noted_as_silent_is_not_confirmed_after_the_term():
    log = Log()
    log.notes.write()
    log.notes.heard(7)
    waiting = asyncio.create_task(log.notes.retracted([7], soon(60)))
    await asyncio.sleep(1)
    log.notes.stop(jobs=Mock())
    log.outcome.set_result(None)
    assert not await asyncio.wait_for(waiting, 1)
    assert len(log.proposed) == 1
