"""Tests when the guard keeps instances whose sessions expire, with a real state machine and a simulated clock."""

import itertools
import json

import pytest

from coordinator.catalog.instances import parse_state
from coordinator.catalog.writing import guard as guards
from coordinator.catalog.writing.guard import Guard, Rule, guarded_state, read_rule
from coordinator.node.sessions.policy import Inheritance, Silence
from coordinator.settings.core import Limits, Timing
from coordinator.state.commands import (
    Command,
    DeleteRange,
    LeaderElected,
    Put,
    Range,
    Selector,
    SessionClose,
    SessionExpire,
    SessionOpen,
    Write,
    encode_bundle,
    encode_command,
    encode_proposal,
)
from coordinator.state.machine import StateMachine
from coordinator.state.model import Cause, KeyValue
from coordinator.state.results import RangeResult
from coordinator.work import jobs

DEFINITION = b'{"address":"10.0.0.1","port":80}'


class Cluster:
    """A leader with a state, a guard, and a clock that the test controls."""

    def __init__(self, share: int = 50, window_ms: int = 10_000) -> None:
        ids = itertools.count(1_000_000)
        self.state = StateMachine()
        limits = Limits(guard_share_percent=share)
        self.guard = Guard(limits, Timing(guard_window_ms=window_ms), lambda: next(ids))
        self.now = 100.0
        self.sessions = itertools.count(1)
        self.apply(LeaderElected(1, 1))

    def apply(self, *commands: Command) -> None:
        proposals = [encode_proposal(1, n, encode_command(c)) for n, c in enumerate(commands)]
        self.state.apply(encode_bundle(proposals))

    def register(self, *ids: str, service: str = "pay") -> list[int]:
        """Registers instances, each with its own session; returns the sessions."""
        sessions = []
        for id in ids:
            session = next(self.sessions)
            sessions.append(session)
            self.apply(SessionOpen(session, 1000))
            for kind, value in (("instances", DEFINITION), ("state", b'{"state":"passing"}')):
                key = f"/services/{service}/{kind}/{id}".encode()
                self.apply(Write(Put(key, value, session=session)))
        return sessions

    def settings(self, value: object, service: str = "pay") -> None:
        key = f"/services/{service}/settings".encode()
        self.apply(Write(Put(key, json.dumps(value).encode())))

    def expire(self, *sessions: int, cause: Cause = Cause.SESSION_EXPIRED) -> Inheritance:
        """Expires sessions as a leader does."""
        inheritance = self.decide(*sessions, cause=cause)
        self.carry_out(inheritance, *sessions, cause=cause)
        return inheritance

    def decide(self, *sessions: int, cause: Cause = Cause.SESSION_EXPIRED) -> Inheritance:
        """Lets the guard decide, but does not apply the command yet."""
        list(self.judge(*sessions))
        return self.guard.keep(self.state, sessions, cause)

    def judge(self, *sessions: int) -> jobs.Job:
        """Returns the job in which the guard decides. No other session is overdue."""
        silences = dict.fromkeys(sessions, Silence(0, 0, 1000))
        return self.guard.judge(self.state, sessions, self.now, silences.get)

    def carry_out(
        self, inheritance: Inheritance, *sessions: int, cause: Cause = Cause.SESSION_EXPIRED
    ) -> None:
        """Applies the command."""
        self.apply(SessionExpire(1, sessions, cause, inheritance.successors, inheritance.kept))
        for session in sessions:
            self.guard.settled(self.state, session)

    def value(self, key: str) -> KeyValue | None:
        found = self.state.range(Range(Selector(f"/services/{key}".encode())))
        assert isinstance(found, RangeResult)
        return found.kvs[0] if found.kvs else None

    def listed(self, service: str = "pay") -> set[str]:
        """The listed instances; those that the guard keeps have a star."""
        found = set()
        for n in range(100):
            kv = self.value(f"{service}/instances/i{n}")
            if kv is not None:
                found.add(f"i{n}" + "*" * (kv.session >= 1_000_000))
        return found


def names(first: int, stop: int) -> list[str]:
    return [f"i{n}" for n in range(first, stop)]


def test_instances_that_are_lost_together_are_kept_and_marked() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 6))
    inheritance = cluster.expire(*sessions[:4], cause=Cause.CONNECTION_LOST)
    assert cluster.listed() == {"i0*", "i1*", "i2*", "i3*", "i4", "i5"}
    (successor,) = inheritance.successors
    assert successor.ttl_ms == 10_000 and successor.metadata == (("coordinator.guard", "pay"),)
    for session in sessions[:4]:
        assert cluster.state.session(session) is None
    state = cluster.value("pay/state/i0")
    assert state is not None and state.session == successor.id
    reported = json.loads(state.value)
    assert reported["state"] == "critical" and reported["guarded"] is True
    assert "connection was lost" in reported["note"]


def test_losses_up_to_the_limit_are_not_kept() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 6))
    assert cluster.expire(*sessions[:3]) == Inheritance()
    assert cluster.listed() == {"i3", "i4", "i5"}


def test_small_services_are_not_kept() -> None:
    cluster = Cluster()
    assert cluster.expire(*cluster.register(*names(0, 3))) == Inheritance()
    assert cluster.listed() == set()


def test_losses_add_up_within_the_window() -> None:
    cluster = Cluster(window_ms=10_000)
    sessions = cluster.register(*names(0, 8))
    cluster.expire(*sessions[:4])
    cluster.now += 9
    cluster.expire(sessions[4])
    assert cluster.listed() == {"i4*", "i5", "i6", "i7"}
    other = Cluster(window_ms=10_000)
    sessions = other.register(*names(0, 8))
    other.expire(*sessions[:4])
    other.now += 11
    other.expire(sessions[4])
    assert other.listed() == {"i5", "i6", "i7"}


def test_services_are_counted_separately() -> None:
    cluster = Cluster()
    mine = cluster.register(*names(0, 4))
    cluster.register(*names(0, 40), service="big")
    one_of_big = cluster.register("i90", service="big")
    cluster.expire(*mine, *one_of_big)
    assert cluster.listed() == {"i0*", "i1*", "i2*", "i3*"}
    assert "i90" not in {name.strip("*") for name in cluster.listed("big")}


def test_instances_that_were_replaced_are_no_loss() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 4))
    for n in range(10):
        cluster.now += 0.5
        cluster.expire(sessions.pop(0))
        sessions += cluster.register(f"i{10 + n}")
    assert cluster.listed() == {f"i{n}" for n in range(16, 20)}


def test_closed_sessions_are_no_losses() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 10))
    cluster.apply(*(SessionClose(session) for session in sessions[:7]))
    cluster.expire(sessions[7])
    assert cluster.listed() == {"i8", "i9"}
    # The same holds if the guard has seen all ten instances before most of them closed their sessions.
    cluster = Cluster()
    sessions = cluster.register(*names(0, 10))
    cluster.expire(sessions[0])
    cluster.apply(*(SessionClose(session) for session in sessions[1:8]))
    cluster.expire(sessions[8])
    assert cluster.listed() == {"i9"}


def test_losses_before_the_window_do_not_count() -> None:
    cluster = Cluster(window_ms=10_000)
    cluster.expire(*cluster.register(*names(0, 10))[:5])
    sessions = cluster.register(*names(10, 15))
    cluster.now += 11
    cluster.expire(sessions[0])
    cluster.apply(*(SessionClose(session) for session in sessions[1:4]))
    cluster.apply(*(SessionClose(session) for session in range(6, 9)))
    assert cluster.listed() == {"i8", "i9", "i14"}
    cluster.expire(sessions[4])
    assert cluster.listed() == {"i8", "i9"}


@pytest.mark.parametrize("status", ["passing", "maintenance", "draining"])
def test_kept_instances_are_deleted_after_the_window(status: str) -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 5))
    state = json.dumps({"state": status}).encode()
    cluster.apply(Write(Put(b"/services/pay/state/i0", state, session=sessions[0])))
    (successor,) = cluster.expire(*sessions).successors
    assert len(cluster.listed()) == 5
    cluster.now += 10
    assert cluster.expire(successor.id) == Inheritance()
    assert cluster.listed() == set() and cluster.value("pay/state/i0") is None


def test_registering_again_takes_the_keys_back() -> None:
    cluster = Cluster()
    (successor,) = cluster.expire(*cluster.register(*names(0, 5))).successors
    cluster.register("i0", "i1")
    assert cluster.listed() == {"i0", "i1", "i2*", "i3*", "i4*"}
    cluster.expire(successor.id)
    assert cluster.listed() == {"i0", "i1"}


def test_other_keys_of_the_session_are_deleted() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 5))
    cluster.apply(Write(Put(b"/services/pay/lock", b"", session=sessions[0])))
    cluster.expire(*sessions)
    assert len(cluster.listed()) == 5 and cluster.value("pay/lock") is None


def test_sessions_with_only_locks_are_not_guarded() -> None:
    cluster = Cluster()
    sessions = range(1, 9)
    for session in sessions:
        cluster.apply(SessionOpen(session, 1000))
        cluster.apply(Write(Put(b"/locks/%d" % session, b"", session=session)))
    assert cluster.expire(*sessions) == Inheritance()


@pytest.mark.parametrize("word", ["maintenance", "draining"])
def test_a_state_set_by_an_operator_stays(word: str) -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 5))
    cluster.apply(
        Write(
            Put(
                b"/services/pay/state/i0",
                json.dumps({"state": word, "note": "new disk"}).encode(),
                session=sessions[0],
            )
        )
    )
    cluster.expire(*sessions)
    state = cluster.value("pay/state/i0")
    assert state is not None
    assert json.loads(state.value) == {"state": word, "note": "new disk", "guarded": True}


def test_a_missing_state_key_is_created() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 5))
    cluster.apply(Write(DeleteRange(Selector(b"/services/pay/state/i0"))))
    cluster.expire(*sessions)
    state = cluster.value("pay/state/i0")
    assert state is not None and parse_state(state.value).status == "critical"


def test_a_repeated_expiry_counts_once() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 8))
    for _ in range(5):  # no decision is applied
        list(cluster.judge(*sessions[:3]))
        assert cluster.guard.keep(cluster.state, sessions[:3], Cause.SESSION_EXPIRED) == (
            Inheritance()
        )
        cluster.now += 0.05
    cluster.expire(*sessions[:3])
    assert cluster.listed() == set(names(3, 8))


def test_expiries_in_progress_count_as_lost() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 10))
    first = cluster.decide(*sessions[:6])
    cluster.now += 3  # as with a slow disk: nothing is applied yet
    second = cluster.decide(*sessions[6:])
    cluster.carry_out(first, *sessions[:6])
    cluster.carry_out(second, *sessions[6:])
    assert cluster.listed() == {f"{name}*" for name in names(0, 10)}
    # Each of two expiries is below the limit, but their sum is not.
    cluster = Cluster()
    sessions = cluster.register(*names(0, 10))
    assert cluster.decide(*sessions[:4]) == Inheritance()
    assert len(cluster.decide(*sessions[4:8]).kept) == 4


def test_a_repeated_expiry_keeps_its_decision() -> None:
    cluster = Cluster(window_ms=10_000)
    sessions = cluster.register(*names(0, 10))
    cluster.decide(*sessions[:6])
    cluster.now += 11  # by now, the service would no longer be guarded
    assert cluster.expire(sessions[6]) == Inheritance()
    again = cluster.guard.keep(cluster.state, sessions[:6], Cause.SESSION_EXPIRED)
    cluster.carry_out(again, *sessions[:6])
    assert cluster.listed() == {*(f"{name}*" for name in names(0, 6)), *names(7, 10)}


def test_a_failed_expiry_no_longer_counts_as_lost() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 10))
    cluster.decide(*sessions[:4])
    for session in sessions[:4]:
        # The session was not ended, and can be seen again.
        cluster.guard.settled(cluster.state, session)
    assert cluster.decide(*sessions[4:8]) == Inheritance()


def test_a_service_can_have_its_own_limit() -> None:
    cluster = Cluster()
    sessions = cluster.register(*names(0, 5))
    cluster.settings({"guard": {"window_ms": 0}})
    assert cluster.expire(*sessions) == Inheritance()
    cluster = Cluster()
    sessions = cluster.register(*names(0, 5))
    cluster.settings({"guard": {"share_percent": 20, "window_ms": 2_000}})
    inheritance = cluster.expire(*sessions[:2])
    assert [successor.ttl_ms for successor in inheritance.successors] == [2_000]
    assert cluster.listed() == {"i0*", "i1*", "i2", "i3", "i4"}


def test_zero_disables_the_guard() -> None:
    cluster = Cluster(window_ms=0)
    assert cluster.expire(*cluster.register(*names(0, 9))) == Inheritance()


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"[]",
        b"{",
        b'{"guard": 1}',
        b'{"guard": {"share_percent": 0}}',
        b'{"guard": {"window_ms": 3600001}}',
        b'{"guard": {"window_ms": "1"}}',
        b"[" * 100_000,
        b"\xff",
    ],
    ids=range(9),
)
def test_invalid_settings_are_ignored(value: bytes) -> None:
    default = Rule(50, 1000, 4)
    assert read_rule(KeyValue(b"k", value, 1, 1, 1, 0), default) == default


def test_other_settings_are_ignored() -> None:
    kv = KeyValue(b"k", b'{"proxies": [], "guard": {"window_ms": 7}}', 1, 1, 1, 0)
    assert read_rule(kv, Rule(50, 1000, 4)) == Rule(50, 7, 4)
    assert read_rule(None, Rule(50, 1000, 4)) == Rule(50, 1000, 4)


def test_old_records_are_dropped() -> None:
    cluster = Cluster(window_ms=1_000)
    cluster.expire(*cluster.register(*names(0, 5)))
    cluster.now += 60
    cluster.expire(*cluster.register("i1", service="other"))
    assert list(cluster.guard._services) == ["other"]


def test_the_note_has_the_reason() -> None:
    reported = json.loads(guarded_state(None, Cause.SESSION_EXPIRED))
    assert "session expired" in reported["note"]


@pytest.mark.ci
def test_the_size_of_a_command_is_bounded() -> None:
    cluster = Cluster()
    cluster.apply(SessionOpen(1, 1000))
    count, note = 3_000, b'{"state":"draining","note":"%s"}' % (b"x" * 4_000)
    for first in range(0, count, 500):
        for n in range(first, first + 500):
            cluster.apply(
                Write(Put(b"/services/pay/instances/i%d" % n, DEFINITION, session=1)),
                Write(Put(b"/services/pay/state/i%d" % n, note, session=1)),
            )
    inheritance = cluster.expire(1)
    command = SessionExpire(1, (1,), Cause.NONE, inheritance.successors, inheritance.kept)
    assert 900 < len(inheritance.kept) < 1_100
    assert 3.9 * (1 << 20) < len(encode_command(command)) < 4.1 * (1 << 20)


@pytest.mark.parametrize("settled_early", [True, False])
def test_an_instance_moves_between_sessions_while_they_are_judged(settled_early: bool) -> None:
    cluster = Cluster()
    guard, state = cluster.guard, cluster.state
    first, second = *cluster.register("a"), *cluster.register("b", service="other")
    job = cluster.judge(first, second)
    next(job)
    cluster.apply(Write(Put(b"/services/pay/instances/a", DEFINITION, session=second)))
    next(job)
    if settled_early:
        guard.settled(state, first)
    list(job)
    for session in (first, second):
        guard.settled(state, session)
    assert [service.ending for service in guard._services.values()] == [0, 0]


@pytest.mark.parametrize("later_s", [2.0, 10.5])
def test_earlier_losses_are_counted_in_steps(monkeypatch, later_s: float) -> None:
    monkeypatch.setattr(jobs, "PART_SESSIONS", 4)
    monkeypatch.setattr(guards, "PART_SESSIONS", 4)
    cluster = Cluster()
    sessions = cluster.register(*names(0, 40))
    cluster.expire(*sessions[:35])
    cluster.now += 0.5
    pending = cluster.decide(sessions[35])
    cluster.now += later_s
    looks, is_kept = [], guards._is_kept
    monkeypatch.setattr(guards, "_is_kept", lambda *a: looks.append(a) or is_kept(*a))
    service = cluster.guard._services["pay"]
    losses = len(service.losses)
    for step, work in enumerate(cluster.judge(*sessions[37:])):
        assert max(len(looks), losses - len(service.losses)) <= min(work, 4)
        if step == 5:
            # This session's instance is kept while the guard is counting the other losses, and must count only once.
            cluster.carry_out(pending, sessions[35])
        looks.clear()
        losses = len(service.losses)
    assert (len(service.kept), len(service.losses)) == (36, 39 if later_s < 10 else 3)
    assert len(cluster.guard.keep(cluster.state, sessions[37:], Cause.NONE).kept) == 3
