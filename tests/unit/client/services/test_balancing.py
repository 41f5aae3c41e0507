import asyncio
import collections
import random
import threading
from collections.abc import Sequence
from dataclasses import replace
from uuid import UUID

import pytest

from coordinator_client import (
    Balancer,
    ConsistentHash,
    Ejection,
    Instance,
    InstanceState,
    InvalidArgument,
    LeastOutstanding,
    NoInstance,
    Policy,
    PowerOfTwo,
    RoundRobin,
    Weighted,
    ZoneFirst,
)
from coordinator_client._services import balancing
from coordinator_client._services.balancing import Load
from tests.unit.client.children import in_child


def make(number: int, status: str = "passing", **fields: object) -> Instance:
    return Instance(
        "pay",
        f"i-{number}",
        "10.0.0.1",
        80,
        state=InstanceState(status),
        create_revision=number,
        **fields,  # type: ignore[arg-type]  # by name
    )


class World:
    """Instances that are added and removed, and a clock that the test controls."""

    def __init__(self, *instances: Instance) -> None:
        self.instances: Sequence[Instance] = instances
        self.now = 0.0

    def balancer(self, policy: Policy | None = None, **settings: object) -> Balancer:
        return Balancer(
            lambda: self.instances,
            policy,
            clock=lambda: self.now,
            **settings,  # type: ignore[arg-type]  # by name
        )


def make_kept(number: int, **fields: object) -> Instance:
    kept = make(number, "critical", **fields)
    return replace(kept, state=replace(kept.state, guarded=True))


def spread(balancer: Balancer, count: int, key: bytes = b"") -> dict[str, int]:
    found: collections.Counter[str] = collections.Counter()
    for _ in range(count):
        with balancer.pick(key) as call:
            found[call.instance.id] += 1
    return dict(found)


def fail(balancer: Balancer, id: str, times: int) -> None:
    """Makes calls until an instance has failed this often; calls to other instances succeed."""
    while times:
        call = balancer.pick()
        call.done(call.instance.id != id)
        times -= call.instance.id == id


THREE = (make(1), make(2), make(3))


@pytest.mark.parametrize("policy", [RoundRobin(), Weighted(), ZoneFirst("none")])
def test_calls_are_spread_evenly(policy: Policy) -> None:
    assert spread(World(*THREE).balancer(policy), 30) == {"i-1": 10, "i-2": 10, "i-3": 10}


@pytest.mark.parametrize("policy", [LeastOutstanding(), PowerOfTwo()])
def test_calls_to_idle_instances_are_spread_randomly(policy: Policy) -> None:
    found = spread(World(*THREE).balancer(policy), 600)
    assert set(found) == {"i-1", "i-2", "i-3"}
    assert min(found.values()) > 100


def test_weights_are_exact_and_calls_interleaved() -> None:
    balancer = World(make(1, weight=5), make(2, weight=1), make(3, weight=0)).balancer(Weighted())
    order = [balancer.pick().instance.id for _ in range(12)]
    assert collections.Counter(order) == {"i-1": 10, "i-2": 2}
    assert order[:6] == order[6:]
    close = World(make(1, weight=5), make(2, weight=4)).balancer(Weighted())
    assert "111" not in "".join(close.pick().instance.id[-1] for _ in range(18))
    only_zero = World(make(1, weight=0), make(2, weight=0)).balancer(Weighted())
    assert spread(only_zero, 10) == {"i-1": 5, "i-2": 5}


def test_the_least_loaded_instance_gets_the_next_call() -> None:
    balancer = World(*THREE).balancer(LeastOutstanding())
    calls = [balancer.pick() for _ in range(9)]
    assert collections.Counter(call.instance.id for call in calls) == {"i-1": 3, "i-2": 3, "i-3": 3}
    freed = calls[4]
    freed.done()
    assert balancer.pick().instance == freed.instance


def test_the_less_loaded_of_two_random_instances() -> None:
    balancer = World(make(1), make(2)).balancer(PowerOfTwo())
    calls = [balancer.pick() for _ in range(10)]
    assert collections.Counter(call.instance.id for call in calls) == {"i-1": 5, "i-2": 5}


@pytest.mark.ci
def test_few_keys_move_when_instances_change() -> None:
    world = World(*(make(number) for number in range(1, 11)))
    balancer = world.balancer(ConsistentHash())
    keys = [f"user-{number}" for number in range(2_000)]
    before = {key: balancer.pick(key).instance.id for key in keys}
    assert before == {key: balancer.pick(key).instance.id for key in keys}
    shares = collections.Counter(before.values())
    assert len(shares) == 10
    assert max(shares.values()) < 3 * 200
    world.instances = world.instances[1:]
    after = {key: balancer.pick(key).instance.id for key in keys}
    moved = [key for key in keys if before[key] != after[key]]
    assert moved == [key for key in keys if before[key] == "i-1"]
    again = World(*reversed(world.instances)).balancer(ConsistentHash())
    assert after == {key: again.pick(key).instance.id for key in keys}


def run_at(port: int, revision: int, **fields: object) -> Instance:
    """Returns an instance that was registered without an id."""
    return replace(make(revision, generated_id=True, **fields), port=port)


def places(*instances: Instance) -> list[Instance]:
    balancer = World(*instances).balancer(ConsistentHash())
    return [balancer.pick(f"user-{number}").instance for number in range(200)]


def test_a_restart_without_an_id_moves_no_key() -> None:
    old, new = ([run_at(port, start + port) for port in (1, 2, 3)] for start in (10, 20))
    before, after = ([each.port for each in places(*runs)] for runs in (old, new))
    assert before == after and {*before} == {1, 2, 3}
    # While both are listed, the newer run has all keys of its address.
    assert places(*old, *new) == places(*new, *old) == places(*new)


def test_workers_that_differ_in_a_named_port_share_the_keys() -> None:
    old, new = (
        [run_at(1, start + n, ports={"shard": n}) for n in range(1, 5)] for start in (10, 20)
    )
    before = places(*old)
    assert all(before.count(each) > 25 for each in old)
    assert [each.ports for each in places(*new)] == [each.ports for each in before]
    assert places(*old, *new) == places(*new)
    assert all(was in (now, old[0]) for was, now in zip(before, places(*old[1:]), strict=True))


def test_named_ports_do_not_move_an_instance_that_is_alone_at_its_endpoint() -> None:
    workers = [run_at(1, n, ports={"shard": n}) for n in (1, 2)]
    alone = run_at(2, 3, ports={"admin": 9})
    by_endpoint = replace(alone, id=alone.endpoint, generated_id=False)
    assert [each.ports for each in places(*workers, alone)] == [
        each.ports for each in places(*workers, by_endpoint)
    ]


def test_numbers_and_uuids_are_keys_like_their_text() -> None:
    balancer = World(*map(make, range(9))).balancer(ConsistentHash())
    for key in (*range(20), 1.5, UUID(int=7)):
        assert balancer.pick(key).instance == balancer.pick(str(key)).instance
    for wrong in (None, True, float("nan"), {"id": 1}, object()):
        with pytest.raises(InvalidArgument, match="a finite number or a UUID"):
            balancer.pick(wrong)


def test_an_error_after_a_reported_success_ejects_nothing() -> None:
    balancer = World(make(1), make(2)).balancer()
    for _ in range(12):
        with pytest.raises(KeyError), balancer.pick() as call:
            call.done()
            raise KeyError("no such page")
    assert len(balancer.instances()) == 2


def test_a_chosen_id_keeps_its_keys_at_any_address() -> None:
    # The ids only look as if they were generated.
    old = [replace(make(number), id=f"pay-{number:012x}") for number in (1, 2, 3)]
    moved = [replace(each, address="10.0.0.2") for each in old]
    assert [each.id for each in places(*old)] == [each.id for each in places(*moved)]
    assert {each.id for each in places(*old)} == {each.id for each in old}


def test_calls_without_a_key_are_spread_with_one_warning(caplog) -> None:
    balancer = World(make(1), make(2), make(3, weight=0)).balancer(ZoneFirst("z", ConsistentHash()))
    assert len(spread(balancer, 10, b"key")) == 1 and not caplog.messages
    assert spread(balancer, 200).keys() == {"i-1", "i-2"}
    assert ["a call to pay has no key" in each for each in caplog.messages] == [True]


@pytest.mark.parametrize(
    ("change", "is_new_run"),
    [
        ({"address": "10.0.0.2"}, True),
        ({"port": 81}, True),
        ({"ports": {"grpc": 91}}, True),
        ({"version": "2"}, True),
        ({"create_revision": 9}, True),
        ({"session": 9}, True),
        ({"tags": ("blue",), "mod_revision": 9}, False),
        ({"state": InstanceState("warning")}, False),
    ],
    ids=str,
)
def test_an_ejection_ends_with_its_run(change: dict, is_new_run: bool) -> None:
    old, other = make(1, ports={"grpc": 90}), make(2)
    world = World(old, other)
    balancer = world.balancer(ejection=Ejection(failures=1))
    late = balancer.pick(avoid=lambda each: each is other)
    fail(balancer, old.id, 1)
    assert balancer.instances() == (other,)
    world.instances = (replace(old, **change), other)
    late.done(False)
    assert balancer.instances() == (world.instances if is_new_run else (other,))


def test_earlier_lists_have_no_effect_on_the_ring(monkeypatch) -> None:
    monkeypatch.setattr(balancing, "RING_POINTS", 2)
    monkeypatch.setattr(balancing, "RING_SKIPS_PER_POINT", 1)
    chance, used = random.Random(1), ConsistentHash()
    for step in range(100):
        numbers = chance.sample(range(step, step + 8), chance.randint(1, 6))
        among = [make(number, weight=chance.choice((0, 1, 5, 40))) for number in numbers]
        fresh = ConsistentHash()
        for key in (chance.randbytes(4) for _ in range(20)):
            assert used.choose(among, id, key) is fresh.choose(among, id, key)
        assert len(used._built) <= 3 * 6


@pytest.mark.parametrize("policy", [ConsistentHash(), ZoneFirst("z", ConsistentHash())], ids=type)
def test_avoiding_instances_computes_no_point_of_the_ring(monkeypatch, policy: Policy) -> None:
    balancer = World(*map(make, range(6))).balancer(policy, ejection=Ejection(failures=1))
    balancer.pick("key").done()
    hashed, real = set(), balancing._hash
    monkeypatch.setattr(balancing, "_hash", lambda content: hashed.add(content) or real(content))
    for _ in range(20):
        call = balancer.pick("key")
        call.done(False)
        balancer.pick("key", avoid=call.instance.__eq__).done()
    assert hashed == {b"key"}


def test_an_instance_that_stops_takes_the_place_of_an_ejected_one() -> None:
    world = World(make(1), make(2))
    balancer = world.balancer()
    fail(balancer, "i-1", 5)
    world.now += 1
    fail(balancer, "i-2", 5)
    assert spread(balancer, 4) == {"i-1": 4}


def test_a_bad_method_does_not_keep_bringing_back_a_broken_instance() -> None:
    balancer = World(make(1), make(2), make(3)).balancer()
    for _ in range(6):
        balancer._pick(b"", lambda each: each.id != "i-1", retry=True).done(False)
    for _ in range(3):
        for _ in range(10):
            balancer.pick().done(False)
        assert spread(balancer, 6).keys() == {"i-2", "i-3"}


def test_one_more_failure_ejects_an_instance_that_has_only_registered_again() -> None:
    world = World(make(1), make(2))
    balancer = world.balancer()
    fail(balancer, "i-1", 5)
    world.instances = (make(1, session=9), make(2))
    assert len(balancer.instances()) == 2
    fail(balancer, "i-1", 1)
    assert spread(balancer, 4) == {"i-2": 4}


def test_only_the_success_of_a_later_call_ends_an_ejection() -> None:
    first, second = both = make(1), make(2)
    balancer = World(*both).balancer()
    earlier = balancer.pick(avoid=second.__eq__)
    fail(balancer, first.id, 5)
    earlier.done()
    assert balancer.instances() == (second,)
    balancer._pick(b"", second.__eq__, retry=True).done()
    assert balancer.instances() == both


def test_a_program_that_avoids_its_standby_gets_it_while_the_others_are_ejected() -> None:
    first, standby = make(1), make(2)
    balancer = World(first, standby).balancer()
    fail(balancer, first.id, 5)
    assert balancer.pick(avoid=standby.__eq__).instance is standby


def test_weights_on_the_ring() -> None:
    heavy = World(make(1, weight=300), make(2, weight=100)).balancer(ConsistentHash())
    found = collections.Counter(heavy.pick(f"{n}").instance.id for n in range(2_000))
    assert 2 < found["i-1"] / found["i-2"] < 4.5


@pytest.mark.parametrize(
    "policy", [Weighted(), LeastOutstanding(), PowerOfTwo(), ConsistentHash()], ids=type
)
def test_an_instance_with_weight_0_is_only_used_if_there_is_no_other(policy: Policy) -> None:
    world = World(make(1, weight=0), make(2, weight=0), make(3, weight=1))
    balancer = world.balancer(policy)
    assert {balancer.pick(f"{n}").instance.id for n in range(300)} == {"i-3"}
    world.instances = world.instances[:2]
    assert {balancer.pick(f"{n}").instance.id for n in range(300)} == {"i-1", "i-2"}


@pytest.mark.parametrize("before", [(2, 3, 4), (0, 0, 0), (9, 1, 1)], ids=str)
@pytest.mark.parametrize("calls", range(5))
def test_an_instance_whose_weight_becomes_0_gets_no_more_calls(
    before: tuple[int, ...], calls: int
) -> None:
    world = World(*(make(number, weight=weight) for number, weight in enumerate(before, 1)))
    balancer = world.balancer(Weighted())
    spread(balancer, calls)
    world.instances = (make(1, weight=0), make(2, weight=1))
    assert spread(balancer, 20) == {"i-2": 20}


@pytest.mark.ci
def test_earlier_weights_have_no_lasting_effect() -> None:
    world = World(make(1, weight=60_000), make(2, weight=1))
    balancer = world.balancer(Weighted())
    spread(balancer, 20_000)
    world.instances = (make(1, weight=1), make(2, weight=1))
    found = spread(balancer, 20)
    assert found.keys() == {"i-1", "i-2"} and max(found.values()) <= 12


def test_the_own_zone_is_preferred() -> None:
    world = World(make(1, zone="a"), make(2, zone="b"), make(3, zone="a"))
    balancer = world.balancer(ZoneFirst("a"))
    assert set(spread(balancer, 20)) == {"i-1", "i-3"}
    world.instances = (make(2, zone="b"), make(3, "critical", zone="a"))
    assert set(spread(balancer, 20)) == {"i-2"}
    picky = World(make(1, zone="a"), make(2, zone="b")).balancer(ZoneFirst("a", at_least=2))
    assert set(spread(picky, 20)) == {"i-1", "i-2"}
    with pytest.raises(InvalidArgument):
        ZoneFirst("a", at_least=0)


def test_only_healthy_matching_instances_are_used() -> None:
    states = ("passing", "warning", "critical", "maintenance", "starting", "draining", "unknown")
    balancer = World(*(make(n, state) for n, state in enumerate(states, 1))).balancer()
    assert set(spread(balancer, 20)) == {"i-1", "i-2"}
    assert [instance.id for instance in balancer.instances()] == ["i-1", "i-2"]
    tagged = World(make(1, tags=("new",), zone="a"), make(2, zone="a"), make(3, tags=("new",)))
    assert set(spread(tagged.balancer(tag="new", zone="a"), 9)) == {"i-1"}


def test_without_instances_picking_fails() -> None:
    with pytest.raises(NoInstance):
        World().balancer().pick()
    with pytest.raises(NoInstance):
        World(make(1, "draining")).balancer().pick()


def test_a_failing_instance_is_avoided_for_a_while() -> None:
    world = World(*THREE)
    balancer = world.balancer(ejection=Ejection(failures=3, pause_s=10, pause_s_max=15))
    fail(balancer, "i-2", 3)
    assert set(spread(balancer, 20)) == {"i-1", "i-3"}
    world.now = 9.9
    assert set(spread(balancer, 20)) == {"i-1", "i-3"}
    world.now = 10.0
    fail(balancer, "i-2", 1)  # another failure; this time it is avoided for longer
    world.now = 24.9
    assert set(spread(balancer, 20)) == {"i-1", "i-3"}
    world.now = 25.0
    assert set(spread(balancer, 20)) == {"i-1", "i-2", "i-3"}
    fail(balancer, "i-2", 2)  # it succeeded in between, so failures are counted from 0
    assert set(spread(balancer, 20)) == {"i-1", "i-2", "i-3"}


def test_a_success_resets_the_count_of_failures() -> None:
    balancer = World(make(1), make(2)).balancer(ejection=Ejection(failures=2))
    for _ in range(5):
        fail(balancer, "i-1", 1)
        spread(balancer, 4)
    assert set(spread(balancer, 4)) == {"i-1", "i-2"}


def test_the_share_of_avoided_instances_is_limited() -> None:
    balancer = World(*(make(number) for number in range(1, 5))).balancer(
        ejection=Ejection(failures=1, share_max=0.5)
    )
    for _ in range(40):
        balancer.pick().done(False)
    assert len(balancer.instances()) == 2
    lonely = World(make(1)).balancer(ejection=Ejection(failures=1))
    lonely.pick().done(False)
    assert len(lonely.instances()) == 1
    two = World(make(1), make(2)).balancer(ejection=Ejection(failures=1, share_max=0.1))
    two.pick().done(False)
    assert len(two.instances()) == 1
    never = World(make(1), make(2)).balancer(ejection=None)
    for _ in range(40):
        never.pick().done(False)
    assert len(never.instances()) == 2


def test_an_avoided_instance_is_used_if_no_other_is_left() -> None:
    world = World(make(1), make(2))
    balancer = world.balancer(ejection=Ejection(failures=1))
    fail(balancer, "i-1", 1)
    world.instances = (world.instances[0],)
    assert set(spread(balancer, 3)) == {"i-1"}


def test_the_limit_of_avoided_instances_follows_removals() -> None:
    world = World(*(make(number) for number in range(1, 7)))
    balancer = world.balancer(ejection=Ejection(failures=2, pause_s=10))
    for id in ("i-1", "i-2", "i-3"):
        fail(balancer, id, 2)
        world.now += 1
    assert {instance.id for instance in balancer.instances()} == {"i-4", "i-5", "i-6"}
    world.instances = world.instances[:4]
    assert {instance.id for instance in balancer.instances()} == {"i-1", "i-4"}
    world.instances = (*world.instances, make(7), make(8))
    assert {instance.id for instance in balancer.instances()} == {"i-4", "i-7", "i-8"}


def test_a_restarted_instance_has_no_earlier_failures() -> None:
    world = World(make(1), make(2))
    balancer = world.balancer(ejection=Ejection(failures=1))
    fail(balancer, "i-1", 1)
    again = Instance("pay", "i-1", "10.0.0.1", 80, create_revision=9)
    world.instances = (again, world.instances[1])
    assert set(spread(balancer, 4)) == {"i-1", "i-2"}


def test_an_exception_in_the_block_counts_as_a_failure() -> None:
    balancer = World(make(1), make(2)).balancer(ejection=Ejection(failures=1))
    with pytest.raises(asyncio.CancelledError), balancer.pick():
        raise asyncio.CancelledError
    assert len(balancer.instances()) == 2
    with pytest.raises(ZeroDivisionError), balancer.pick() as call:
        raise ZeroDivisionError
    assert call.instance not in balancer.instances()
    call.done(True)  # too late
    assert len(balancer.instances()) == 1
    assert call.endpoint == "10.0.0.1:80"


def test_threads_share_a_balancer() -> None:
    balancer = World(*THREE).balancer(LeastOutstanding())
    problems: list[Exception] = []

    def work() -> None:
        try:
            for _ in range(300):
                with balancer.pick():
                    pass
        except Exception as problem:
            problems.append(problem)

    threads = [threading.Thread(target=work) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not problems
    calls = [balancer.pick() for _ in range(6)]
    assert set(collections.Counter(call.instance.id for call in calls).values()) == {2}


@pytest.mark.parametrize(
    "settings",
    [{"failures": 0}, {"pause_s": -1.0}, {"share_max": 1.5}, {"pause_s_max": float("nan")}],
)
def test_invalid_arguments_are_refused(settings: dict[str, float]) -> None:
    with pytest.raises(InvalidArgument):
        Ejection(**settings)  # type: ignore[arg-type]  # on purpose


POLICIES: list[Policy] = [
    RoundRobin(), Weighted(), LeastOutstanding(), PowerOfTwo(), ConsistentHash(), ZoneFirst("z"),
]  # fmt: skip


@pytest.mark.parametrize("policy", POLICIES, ids=lambda policy: type(policy).__name__)
def test_kept_instances_are_only_called_if_none_is_healthy(policy: Policy) -> None:
    kept = [make_kept(number, zone="z", weight=9) for number in (1, 2)]
    others = [make(3, "critical"), replace(kept[0], id="away", state=InstanceState("draining"))]
    world = World(*kept, *others, make(4))
    balancer = world.balancer(policy)
    assert spread(balancer, 10) == {"i-4": 10}
    fail(balancer, "i-4", 20)
    assert spread(balancer, 10) == {"i-4": 10}, "failures don't make it unhealthy"
    world.instances = (*kept, *others)
    found: set[str] = set()
    for number in range(40):
        found |= spread(balancer, 1, str(number).encode()).keys()
    assert found == {"i-1", "i-2"}
    for _ in range(5):
        balancer.note(kept[0], False)
    assert spread(balancer, 10) == {"i-2": 10}, "they are avoided after failures, like others"
    world.instances = (*kept, *others, make(5, "warning"))
    assert spread(balancer, 10) == {"i-5": 10}
    world.instances = others
    with pytest.raises(NoInstance):
        balancer.pick()


def test_a_forked_process_does_not_count_calls_of_its_parent() -> None:
    class Loads:
        def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
            loads.append(load(among[0]))
            return among[0]

    loads: list[int] = []
    instances = (Instance("web", "a", "10.0.0.1", 80),)
    balancer = Balancer(lambda: instances, Loads())
    balancer.pick()
    assert in_child(lambda: [balancer.pick() and 0, *loads]) == [0, 0, 0]
    balancer.pick()
    assert loads == [0, 1]


def test_least_outstanding_chooses_what_a_scan_of_all_instances_would(monkeypatch) -> None:
    chance, policy = random.Random(1), LeastOutstanding()
    for _ in range(300):
        size = chance.randint(1, 9)
        among = tuple(make(n, weight=chance.choice((0, 1, 2, 4))) for n in range(size))
        for start in range(size):
            calls = {each.id: chance.choice((0, 0, 1, 3)) for each in among}
            monkeypatch.setattr(balancing.random, "randrange", lambda _, start=start: start)

            def load(instance, calls=calls):
                return calls[instance.id]

            turned = among[start:] + among[:start]
            wanted = min(turned, key=lambda each: balancing._pressure(each, load))
            assert policy.choose(among, load, b"") is wanted


@pytest.mark.parametrize("policy", [Weighted, LeastOutstanding])
def test_a_pick_does_not_look_at_all_instances(policy, monkeypatch) -> None:
    among, policy, asked = tuple(make(n, weight=1 + n % 3) for n in range(100)), policy(), []
    policy.choose(among, lambda _: 0, b"")
    monkeypatch.setattr(balancing, "_weight", asked.append)
    policy.choose(among, lambda each: asked.append(each) or 0, b"")
    assert len(asked) <= 1


@pytest.mark.parametrize("policy", [Weighted, LeastOutstanding])
def test_a_policy_notices_that_its_list_was_edited(policy) -> None:
    among, policy = [make(1), make(2)], policy()
    policy.choose(among, lambda _: 0, b"")
    among[:] = [make(3)]
    assert policy.choose(among, lambda _: 0, b"") is among[0]
