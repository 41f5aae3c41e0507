import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_client._model.keepalive_schedule import (
    KeepAliveSchedule,
    Lifetime,
    PresumedLifetime,
)
from coordinator_client.pb import session_pb2

Result = session_pb2.SessionKeepAliveResponse.Result


def alive(*ids: int, ttl_ms: int = 9_000) -> list[Result]:
    return [Result(id=i, alive=True, ttl_ms=ttl_ms) for i in ids]


def test_a_presumed_lifetime_counts_from_its_first_confirmed_keep_alive() -> None:
    told = []
    life = PresumedLifetime(9, 100.0, lambda: told.append(life.ends_s))
    assert life.presumed and life.ends_s == 109
    life.confirmed(95.0, 9)
    life.confirmed(101.0, 9)
    assert (told, life.presumed, life.ends_s) == ([104], False, 110)


def test_an_old_answer_does_not_end_a_resumed_session() -> None:
    schedule = KeepAliveSchedule()
    schedule.add(7, Lifetime(9, 0.0), 0.0)
    assert schedule.due(0.0) == schedule.expired(9.0) == [7]
    schedule.remove(7)
    schedule.add(7, life := PresumedLifetime(9, 10.0, lambda: None), 10.0)
    schedule.answered(alive(7), 10.0)
    assert not schedule.expired(10.0) and schedule.due(10.0) == [7]
    schedule.answered(alive(7), 11.0)
    assert (life.presumed, life.ends_s) == (False, 19)


def test_removed_sessions_leave_the_heap_before_their_time() -> None:
    schedule = KeepAliveSchedule()
    schedule.add(1, Lifetime(9, 0.0), 0.0, tied=False)
    for session_id in range(2, 100):
        schedule.add(session_id, Lifetime(86_400, 0.0), 0.0, tied=False)
        schedule.remove(session_id)
    assert len(schedule._heap) <= 2
    assert (schedule.due(0.0), schedule.due(4.0)) == ([], [1])


def test_sessions_soon_share_messages() -> None:
    schedule = KeepAliveSchedule()
    lives = {i: Lifetime(9, 0.3 * i) for i in range(5)}
    sent: list[tuple[float, list[int]]] = []
    for i, life in lives.items():
        now_s = 0.3 * i
        schedule.add(i, life, now_s)
        sent.append((now_s, schedule.due(now_s)))
        assert not schedule.answered(alive(i), now_s)
    assert [ids for _, ids in sent] == [[0], [1], [2], [3], [4]]
    now_s = 1.2
    sent.clear()
    while now_s < 20:
        wait_s = schedule.wait_s(now_s)
        assert wait_s is not None
        now_s += wait_s
        ids = schedule.due(now_s)
        sent.append((round(now_s, 3), ids))
        assert not schedule.answered(alive(*ids), now_s)
        assert all(life.remaining_s(now_s) > 5.9 for life in lives.values())
    everyone = [0, 1, 2, 3, 4]
    assert sent[0] == (3.0, everyone) and sent[1] == (6.0, everyone)
    assert all(ids == everyone for _, ids in sent)


@pytest.mark.parametrize(
    ("many_clients", "due_s"), [(True, [2.975, 3.025, 3.025]), (False, [2.975, 3.075, 3.175])]
)
def test_many_clients_that_a_node_answers_together_send_together(many_clients, due_s) -> None:
    found = []
    for sent_s in (-0.025, 0.075, 0.175):
        schedule = KeepAliveSchedule()
        schedule.add(1, Lifetime(9, sent_s), sent_s)
        assert schedule.due(sent_s) == [1]
        schedule.answered(alive(1), 0.25, many_clients=many_clients)
        found.append(0.25 + schedule.wait_s(0.25))
    # No keep-alive follows the previous one by more than a third of the TTL.
    assert found == pytest.approx(due_s)


def test_the_timeout_of_a_message_depends_on_its_most_urgent_session() -> None:
    schedule = KeepAliveSchedule()
    schedule.add(1, Lifetime(60, 0), 0)
    assert schedule.due(0) == [1] and not schedule.late(0.25)
    schedule.add(2, Lifetime(1, 0.5), 0.5)
    # Session 2 does not wait for the reply to the other session's keep-alive.
    assert schedule.due(0.5) == [2]
    now_s = 0.5
    while not schedule.late(now_s):
        now_s += schedule.wait_s(now_s)
    assert now_s == pytest.approx(0.7)
    schedule.failed(0.701)
    assert not schedule.late(5) and schedule.due(0.701) == []
    assert schedule.due(0.76) == [1, 2]


def test_a_stream_that_breaks_between_two_messages_is_replaced_at_once() -> None:
    schedule = KeepAliveSchedule()
    schedule.add(1, Lifetime(60, 0), 0)
    schedule.add(2, Lifetime(60, 0), 0)
    assert schedule.due(0) == [1, 2]
    schedule.answered(alive(1, 2, ttl_ms=60_000), 0)
    assert schedule.due(5) == []
    schedule.failed(5)
    assert schedule.wait_s(5) == 0 and schedule.due(5) == [1, 2]
    schedule.failed(5.1)  # the next node is not reachable either
    assert schedule.due(5.1) == [] and schedule.due(5.4) == [1, 2]


def test_replies_belong_to_the_oldest_message() -> None:
    schedule = KeepAliveSchedule()
    first, second = Lifetime(9, 0), Lifetime(9, 0)
    schedule.add(1, first, 0)
    schedule.due(0)
    schedule.add(2, second, 1)
    schedule.due(1)
    assert schedule.answered(alive(1), 1.2) == []
    assert (first.remaining_s(1.2), second.remaining_s(1.2)) == (7.8, 7.8)
    assert schedule.answered([Result(id=2)], 1.3) == [2]
    assert schedule.answered(alive(1, 2), 1.4) == []  # there was no request
    assert first.remaining_s(1.4) == 7.6


def test_a_keep_alive_without_a_reply_is_repeated() -> None:
    schedule = KeepAliveSchedule()
    schedule.add(1, Lifetime(4, 0), 0)
    schedule.due(0)
    assert schedule.answered([], 0.1) == []
    assert schedule.due(0.2) == [] and schedule.due(0.31) == [1]
    schedule.remove(1)
    schedule.remove(1)
    assert schedule.answered(alive(1), 0.4) == [] and schedule.wait_s(0.5) is None


def test_unconfirmed_sessions_end() -> None:
    schedule = KeepAliveSchedule()
    schedule.add(1, Lifetime(4, 0), 0)
    schedule.add(2, Lifetime(9, 0), 0)
    assert schedule.expired(3.9) == [] and schedule.expired(4) == [1] and schedule.ids() == [1, 2]


@pytest.mark.parametrize(
    ("stream_failed", "woken_s", "lost"),
    [(False, 11, []), (False, 9, [1]), (False, 12, [1]), (True, 11, [1])],
)
def test_a_loss_waits_only_for_an_unread_answer_that_could_prevent_it(stream_failed, woken_s, lost):
    schedule = KeepAliveSchedule()
    schedule.add(1, Lifetime(9, 0), 0)
    assert schedule.due(3) == [1]
    if stream_failed:
        schedule.failed(3)
    assert schedule.expired(woken_s) == lost


def test_a_session_is_tied_again_although_it_was_confirmed_with_one_without_a_grace() -> None:
    schedule = KeepAliveSchedule()
    schedule.add(1, Lifetime(9, 0), 3, tied=False)
    schedule.add(2, Lifetime(9, 0), 3)
    assert schedule.due(3) == [1, 2]
    schedule.tie_again(3)
    schedule.answered(alive(1, 2), 3)
    assert schedule.due(3) == [2]


STEPS = st.lists(
    st.tuples(st.sampled_from(["answer", "lose", "wait"]), st.floats(0, 0.3)), max_size=40
)


@pytest.mark.ci
@given(STEPS, st.lists(st.floats(1, 60), min_size=1, max_size=4))
def test_each_session_has_exactly_one_pending_keep_alive(
    steps: list[tuple[str, float]], ttls: list[float]
) -> None:
    """Each session always has either a keep-alive in flight, or one that is due before its TTL ends."""
    schedule = KeepAliveSchedule()
    now_s = 100.0
    for i, ttl_s in enumerate(ttls):
        schedule.add(i, Lifetime(ttl_s, now_s), now_s)
    out: list[list[int]] = []
    for step, part in steps:
        if ids := schedule.due(now_s):
            assert not set(ids) & {i for asked in out for i in asked}
            out.append(ids)
        if step == "answer" and out:
            answers = [Result(id=i, alive=True, ttl_ms=round(1000 * ttls[i])) for i in out.pop(0)]
            schedule.answered(answers, now_s)
        elif step == "lose":
            schedule.failed(now_s)
            out.clear()
        wait_s = schedule.wait_s(now_s)
        assert wait_s is not None and wait_s <= max(ttls) + 0.001
        now_s += min(wait_s, part)
        if schedule.expired(now_s):
            return


def test_sessions_without_a_grace_wait_for_their_next_keep_alive() -> None:
    schedule = KeepAliveSchedule()
    assert schedule.add(1, Lifetime(9, 0), 0, tied=False)
    assert not schedule.add(2, Lifetime(9, 0.5), 0.5, tied=False)
    assert schedule.due(0.5) == [] and schedule.wait_s(0.5) == 2.5
    assert schedule.add(3, Lifetime(9, 1), 1)
    assert schedule.due(1) == [3]
    schedule.answered(alive(3), 1)
    assert schedule.due(3) == [1, 2, 3]


def test_the_ttl_counts_from_sending_the_confirmed_keep_alive() -> None:
    life = Lifetime(9.0, confirmed_s=0.0)
    assert (life.remaining_s(0.5), life.until_next_s(0.5)) == (8.5, 2.5)
    life.sent(3.0)
    # Not confirmed yet, so the deadline is unchanged.
    assert life.remaining_s(3.4) == pytest.approx(5.6)
    assert life.until_next_s(3.4) == pytest.approx(2.6)
    life.confirmed(3.0, 9.0)
    assert life.remaining_s(3.4) == pytest.approx(8.6)
    assert life.remaining_s(12.0) == life.remaining_s(100.0) == 0


def test_a_late_confirmation_does_not_shorten_a_session() -> None:
    life = Lifetime(9.0, confirmed_s=5.0)
    life.confirmed(3.0, 9.0)
    assert life.remaining_s(5.0) == 9.0


def test_the_cluster_can_change_the_ttl() -> None:
    life = Lifetime(9.0, confirmed_s=0.0)
    life.confirmed(1.0, 6.0)
    assert (life.ttl_s, life.remaining_s(1.0)) == (6.0, 6.0)


def test_the_next_one_is_never_due_after_the_end() -> None:
    life = Lifetime(9.0, confirmed_s=0.0)
    life.sent(8.9)
    assert life.until_next_s(8.9) == pytest.approx(0.1)


def test_two_other_nodes_can_be_tried_within_the_ttl() -> None:
    for ttl_s in (0.5, 3.0, 10.0, 60.0):
        life = Lifetime(ttl_s, 0.0)
        assert ttl_s / 3 + 2 * (life.answer_timeout_s + life.pause_s) < ttl_s


class Separate(KeepAliveSchedule):
    """Schedules each session by itself."""

    def _join(self, ids: list[int]) -> None:
        pass


def results_of(ids: list[int], dead: int | None = None) -> list:
    result = session_pb2.SessionKeepAliveResponse.Result
    return [result(id=i, alive=i != dead, ttl_ms=(9_000, 12_000)[i % 4 == 3]) for i in ids]


STEPS = ["wait"] * 4 + ["answer"] * 4 + ["dead", "add", "remove", "fail", "tie"]


@pytest.mark.ci
@given(st.lists(st.tuples(st.sampled_from(STEPS), st.integers(0, 7)), min_size=10, max_size=40))
def test_sessions_that_follow_another_one_behave_like_separate_ones(steps: list) -> None:
    def run(schedule: KeepAliveSchedule) -> list:
        seen, sent, now_s = [], [], 0.0
        lives = [Lifetime((9, 12)[i % 4 == 3], now_s) for i in range(6)]
        for id, life in enumerate(lives):
            schedule.add(id, life, now_s, tied=id % 2 == 0)
        for step, number in [("wait", 4), ("answer", 0), *steps]:
            gone = []
            if step == "wait":
                now_s += number
            elif step in ("answer", "dead") and sent:
                dead = number if step == "dead" else None
                gone = schedule.answered(results_of(sent.pop(0), dead), now_s)
            elif step == "add":
                lives.append(Lifetime((9, 12)[len(lives) % 4 == 3], now_s))
                schedule.add(len(lives) - 1, lives[-1], now_s, tied=number > 3)
            elif step == "remove":
                gone = [number]
            elif step == "fail":
                schedule.failed(now_s, broke=number > 3)
                sent.clear()
            elif step == "tie":
                schedule.tie_again(now_s)
            for id in gone:
                schedule.remove(id)
            for id in (expired := schedule.expired(now_s)):
                schedule.remove(id)
            if due := schedule.due(now_s):
                sent.append(due)
            seen += map(sorted, (gone, expired, due, schedule.ids()))
            seen += len(schedule), schedule.wait_s(now_s), [life.ends_s for life in lives]
        return seen

    assert run(KeepAliveSchedule()) == run(Separate())


def test_sessions_that_were_confirmed_together_are_scheduled_once_until_one_ends() -> None:
    schedule, ids = KeepAliveSchedule(), [0, 1, 2, 4, 5]
    for id in ids:
        schedule.add(id, Lifetime(9, 0), 0, tied=False)
    for now_s in (3, 6):
        assert schedule.due(now_s) == ids
        assert schedule.answered(results_of(ids), now_s) == []
    assert schedule.due(9) == ids and len(schedule._heap) <= 2
    assert schedule.answered(results_of(ids, dead=2), 9) == [2]
