"""Ejections, pauses and retries never make a call worse. The HTTP transport runs on a simulated clock and network."""

import asyncio
import itertools
import random
from collections.abc import Iterator
from dataclasses import replace

import httpx
import pytest

import coordinator_client as api
from coordinator_client._async.services.balanced_http import BalancedTransport
from coordinator_client._transport import io_async
from tests.support.clocks import VirtualClockLoop
from tests.unit.client.services.grpc_channels.echoes import SERVICE, AioView, as_status

pytestmark = pytest.mark.virtual_clock
POLICIES = {
    "round-robin": api.RoundRobin,
    "weighted": api.Weighted,
    "least-outstanding": api.LeastOutstanding,
    "power-of-two": api.PowerOfTwo,
    "hash": api.ConsistentHash,
    "zone": lambda: api.ZoneFirst("z1", at_least=2),
    "zone-hash": lambda: api.ZoneFirst("z1", api.ConsistentHash()),
}
RETRIES = 3


def make(port: int, weight: int = 1) -> api.Instance:
    return api.Instance(SERVICE, f"i{port}", "127.0.0.1", port, zone=f"z{port % 2}", weight=weight)


class Service:
    """Instances and their caller. A fault belongs to an instance's port, or to a path at all instances."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop, self.run, self.view = loop, loop.run_until_complete, AioView()
        self.faults: dict[int, str] = {}
        self.passing_faults: dict[int, list[str]] = {}
        """The faults of the next attempts at each port."""
        self.reached: list[int] = []
        """The ports of the last request's attempts."""

    def start(self, count: int, **options) -> None:
        async def create() -> BalancedTransport:
            return BalancedTransport(self.view, SERVICE, self, hash_key="user", **options)

        self.transport = self.run(create())
        self.show(*map(make, range(1, count + 1)))

    def open(self, package: object) -> httpx.MockTransport:
        return httpx.MockTransport(self.answer)

    async def answer(self, request: httpx.Request) -> httpx.Response:
        self.reached.append(request.url.port)
        port = request.url.port
        passing = self.passing_faults.get(port)
        match (passing.pop(0) if passing else self.faults.get(port, request.url.path[1:])).split(
            "-"
        ):
            case ["down"]:
                raise httpx.ConnectError("refused")
            case ["slow"]:
                await asyncio.sleep(0.2)
                raise httpx.ReadTimeout("no answer")
            case ["reset"]:
                raise httpx.ReadError("connection reset")
            case ["busy", seconds]:
                return httpx.Response(503, headers={"Retry-After": seconds})
            case ["bug"]:
                return httpx.Response(500)
        return httpx.Response(200, text="ok")

    def ask(self, path: str = "", method: str = "GET") -> bool:
        """Returns whether a request succeeds."""
        self.reached = []
        headers = {"user": str(random.random())}
        request = httpx.Request(method, f"http://{SERVICE}/{path}", headers=headers)
        try:
            response = self.run(self.transport.handle_async_request(request))
        except httpx.TransportError:
            return False
        self.run(response.stream.aclose())
        return response.is_success

    def show(self, *instances: api.Instance) -> None:
        self.view.show(*instances)
        self.wait(0.001)

    def wait(self, time_s: float) -> None:
        self.run(asyncio.sleep(time_s))

    def avoided(self) -> set[int]:
        in_use = self.transport._balancer.instances()
        return {each.port for each in self.view.instances() if each not in in_use}


@pytest.fixture
def service(monkeypatch) -> Iterator[Service]:
    service, state = Service(VirtualClockLoop()), random.getstate()
    random.seed(0)
    monkeypatch.setattr(io_async, "now_s", service.loop.time)
    yield service
    random.setstate(state)
    service.run(service.transport.aclose())
    service.loop.close()


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(1, 8))]
)
@pytest.mark.ci
def test_no_history_of_failures_makes_a_call_worse(service: Service, policy: str, seed: int):
    random.seed(f"{policy} {seed}")
    rule = (api.Ejection(2), api.Ejection(), api.Ejection(2, share_max=0.2), None)[seed % 4]
    service.start(random.randint(2, 5), policy=POLICIES[policy](), ejection=rule, retry_s=2)
    for step in range(100, 400 if seed else 180):
        listed = service.view.instances()
        one, *others = random.sample(listed, len(listed))
        match random.choice(("fault", "fault", "repair", "path", "path", "list", "news", "time")):
            case "fault":
                service.faults[one.port] = random.choice(("down", "slow", "busy-1", "busy-60"))
            case "repair":
                service.faults.pop(one.port, None)
            case "path":
                for _ in range(random.randint(1, 4)):
                    service.ask(random.choice(("bug", "busy-60")), random.choice(("GET", "POST")))
            case "list":
                grown = (*listed, make(step, random.randrange(3)))
                service.show(*(others if len(listed) > random.randint(1, 6) else grown))
            case "news":
                if random.random() < 0.5:
                    one = replace(one, session=step)
                else:
                    service.show(as_status(one, "critical"), *others)
                service.show(one, *others)
                assert one.port not in service.avoided(), "news must end a back-off"
            case "time":
                service.wait(random.choice((0.5, 2, 30)))
        faults = [service.faults.get(each.port) for each in service.view.instances()]
        if None in faults and sum(each not in (None, "down") for each in faults) <= RETRIES:
            assert service.ask(), "an instance works, and the retries suffice to find it"
            assert len({*service.reached}) == len(service.reached)
        bound = max(1, (rule or api.Ejection).share_max * len(faults))
        if len(service.avoided()) > bound:
            service.wait(1.001)
            assert len(service.avoided()) <= bound, "only a second's pause may exceed the bound"
        if step % 20 == 19:
            service.faults.clear()
            service.wait(api.Ejection.pause_s_max)
            assert not service.avoided(), "every back-off must end"
            for each in service.view.instances():
                service.transport._balancer.note(each, True)
            assert not service.ask(random.choice(("bug", "slow", "busy-0", "busy-60")))
            assert not service.avoided(), "a request's trouble must stay with it"


@pytest.mark.parametrize("path", ["busy-60", "busy-0", "slow"])
def test_a_request_that_fails_everywhere_pauses_no_instance(service: Service, path: str):
    service.start(5, retries=40)
    assert not service.ask(path) and not service.avoided()


@pytest.mark.parametrize("method", ["GET", "POST"])
@pytest.mark.parametrize(
    ("fault", "pause_s"), [("down", 1), ("slow", 1), ("busy-30", 30), ("busy-999", 60)]
)
def test_an_instance_that_fails_alone_is_paused(service: Service, method, fault, pause_s):
    service.start(3)
    service.faults[1] = fault
    for _ in range(3):
        service.ask(method=method)
    service.wait(pause_s - 0.1)
    assert service.avoided() == {1}
    service.wait(0.2)
    assert not service.avoided()


def test_a_retry_reaches_an_instance_that_a_bad_path_has_ejected(service: Service):
    service.start(2)
    for _ in range(10):
        service.ask("bug")
    (stopped,) = {1, 2} - service.avoided()
    service.faults[stopped] = "down"
    assert service.ask() and service.avoided() == {stopped}


def eject_all_but_the_first(service: Service, count: int, **options) -> None:
    service.start(count, ejection=api.Ejection(pause_s=300, share_max=1), **options)
    service.faults = dict.fromkeys(range(2, count + 1), "bug")
    while service.avoided() != service.faults.keys():
        service.ask()


@pytest.mark.parametrize("policy", ["round-robin", "least-outstanding", "hash"])
@pytest.mark.parametrize(
    ("count", "faults"),
    [
        *itertools.product((2, 3), ("reset", "slow", "down", "busy-0", "busy-1")),
        *((2, each) for each in ("reset reset", "down down down")),
    ],
)
def test_an_ejected_instances_error_does_not_end_the_retries(service, policy, count, faults):
    eject_all_but_the_first(service, count, policy=POLICIES[policy]())
    service.passing_faults[1] = faults.split()
    assert service.ask()


def test_a_closed_connection_is_retried_before_an_ejected_instance_can_hang(service: Service):
    eject_all_but_the_first(service, 2)
    service.faults[2], service.passing_faults[1] = "slow", ["reset"]
    assert service.ask() and service.reached == [1, 1]


@pytest.mark.parametrize("retries", [1, 2, 3])
def test_an_instance_that_always_closes_costs_at_most_one_more_retry(service: Service, retries):
    eject_all_but_the_first(service, 2, retries=retries)
    service.faults = {1: "reset"}
    assert service.ask() and service.reached == [1] * min(retries, 2) + [2]


def test_an_ejected_instances_error_does_not_shorten_a_retry_after(service: Service):
    eject_all_but_the_first(service, 2)
    service.passing_faults[1], began = ["busy-3"], service.loop.time()
    assert service.ask() and service.loop.time() >= began + 3


@pytest.mark.parametrize(("method", "attempts"), [("GET", 1 + RETRIES), ("POST", 1)])
def test_a_request_beside_a_dead_instance_soon_gets_the_ejected_ones_error(
    service: Service, method, attempts
):
    eject_all_but_the_first(service, 2)
    service.faults[1], began = "down", service.loop.time()
    assert not service.ask(method=method) and service.reached.count(2) == attempts
    assert service.loop.time() < began + 0.5


def test_the_error_of_an_instance_that_is_not_ejected_ends_the_retries(service: Service):
    service.start(2, policy=api.ZoneFirst("z1"))
    service.passing_faults[1] = ["reset"]
    assert not service.ask("bug") and service.reached == [1, 2]


def test_a_retry_skips_the_failing_instances_beyond_the_bound(service: Service):
    service.start(10)
    service.faults = dict.fromkeys(range(1, 10), "busy-60")
    for _ in range(40):
        service.ask(method="POST")
    assert all(service.ask() and len(service.reached) <= 2 for _ in range(20))


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(
    ("fault", "gap_s", "rule"), [("slow", 0, api.Ejection()), ("busy-1", 20, None)]
)
def test_retries_learn_which_of_many_instances_works(service: Service, policy, fault, gap_s, rule):
    service.start(10, policy=POLICIES[policy](), ejection=rule)
    service.faults = dict.fromkeys(range(1, 10), fault)
    failures = 0
    for _ in range(30):
        failures += not service.ask()
        service.wait(gap_s)
    assert failures <= 3, (
        "after three failed requests, the retries suffice for the untried instances"
    )


def test_another_requests_error_does_not_divert_a_first_retry(service: Service):
    service.start(3, policy=api.ZoneFirst("z1"))
    for _ in range(2):
        service.ask("bug")
    service.faults[4 - service.reached[0]] = "down"
    assert service.ask() and sorted(service.reached) == [1, 3]


def test_refused_connections_do_not_divert_a_retry(service: Service):
    service.start(5, policy=api.ZoneFirst("z1"), ejection=None)
    service.faults = {1: "down", 3: "down"}
    for _ in range(20):
        service.ask("bug")
        service.wait(2)
        assert service.ask() and service.reached[-1] == 5


def test_without_a_bound_a_post_avoids_a_failing_majority(service: Service):
    service.start(3, ejection=api.Ejection(share_max=1))
    service.faults = {1: "busy-60", 2: "busy-60"}
    assert sum(not service.ask(method="POST") for _ in range(20)) == 2


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("fault", ["busy-60", "reset"])
@pytest.mark.parametrize("bad_path", [False, True])
def test_an_instance_that_keeps_failing_is_paused_beyond_the_bound(
    service: Service, policy: str, fault: str, bad_path: bool
):
    """The bound is used up by a failing majority, or by a path that fails everywhere."""
    service.start(5, policy=POLICIES[policy]())
    for _ in range(60 * bad_path):
        service.ask("bug")
    service.wait(1.1)
    assert all(service.ask() for _ in range(20))
    failing = service.reached if bad_path else [1, 3, 5]
    service.faults = dict.fromkeys(failing, fault)
    assert sum(not service.ask(method="POST") for _ in range(60)) <= 2 * len(failing)


@pytest.mark.parametrize("policy", POLICIES)
def test_posts_avoid_a_refusing_majority_for_the_whole_pause(service: Service, policy: str):
    service.start(3, policy=POLICIES[policy]())
    service.faults = {1: "busy-60", 3: "busy-60"}
    failures = 0
    for _ in range(50):
        failures += not service.ask(method="POST")
        service.wait(1.1)
    assert failures <= 4


@pytest.mark.parametrize(("path", "count"), [("busy-60", 5), ("busy-60", 40), ("bug", 40)])
def test_posts_stay_spread_after_a_bad_path(service: Service, path: str, count: int):
    service.start(6)
    for _ in range(count):
        service.ask(path, "POST")
    service.wait(1.1)
    assert len({service.reached[0] for _ in range(30) if service.ask(method="POST")}) >= 3


@pytest.mark.parametrize("policy", ["round-robin", "weighted"])
@pytest.mark.parametrize("working", [1, 2, 3])
def test_the_working_instance_keeps_its_share_beside_a_failing_majority(service, policy, working):
    service.start(3, policy=POLICIES[policy]())
    service.faults = dict.fromkeys({1, 2, 3} - {working}, "bug")
    served = 0
    for _ in range(200):
        served += service.ask()
        service.wait(0.01)
    assert served >= 90


def test_one_failed_request_does_not_lift_the_long_pause_of_another_instance(service: Service):
    service.start(3)
    service.faults[1] = "busy-60"
    assert sum(not service.ask(method="POST") for _ in range(6)) == 1
    for _ in range(4):
        service.ask("slow", "POST")
        assert all(service.ask(method="POST") for _ in range(10))
        service.wait(1.5)


def test_a_bad_path_exceeds_the_bound_only_for_a_second(service: Service):
    service.start(6)
    for _ in range(40):
        service.ask("busy-60", "POST")
    assert len(service.avoided()) == 3 and service.ask()
    service.wait(1.1)
    assert len(service.avoided()) == 3


def test_retries_do_not_steer_all_first_attempts_to_a_failing_instance(service: Service):
    service.start(3)
    service.faults = {1: "down", 2: "down"}
    assert sum(service.ask() and service.reached == [3] for _ in range(60)) > 10


def test_calls_leave_their_zone_only_while_its_instance_fails(service: Service):
    service.start(2, policy=api.ZoneFirst("z1"))
    service.ask("busy-60")
    assert service.ask() and service.reached == [1]
    service.faults[1] = "down"
    assert service.ask() and service.reached == [1, 2]
    service.faults.clear()
    service.wait(1.1)
    assert service.ask() and service.reached == [1]


def test_a_new_instance_ends_the_wait_for_a_retry(service: Service):
    service.start(1)
    service.faults[1], began = "busy-8", service.loop.time()
    service.loop.call_later(1, service.view.show, make(1), make(2))
    assert service.ask() and service.reached == [1, 2] and service.loop.time() < began + 1.1


def test_a_long_retry_after_prevents_no_retry_at_another_instance(service: Service):
    service.start(2, policy=api.ZoneFirst("z1"))
    service.faults = {1: "slow", 2: "busy-60"}
    service.loop.call_later(0.1, service.faults.pop, 1)
    assert service.ask()


def test_a_request_can_wait_long_for_an_instance(service: Service):
    service.start(0, retry_s=2000)
    service.loop.call_later(1100, service.view.show, make(1))
    assert service.ask()
