"""Programs go on while the real Traefik or nginx restarts and reloads, and each team behind it keeps its share."""

import queue
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from threading import Event

import grpc
import pytest

from coordinator_client import Client, OutcomeUnknown, Tls, Unavailable, connect
from tests.cluster.changing_proxies import Nginx, Proxy, Traefik
from tests.cluster.conftest import run_cluster
from tests.cluster.harness import Cluster
from tests.support.certificates import Authority, needs_openssl
from tests.support.hosts import HOST
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.timeout(300),
    pytest.mark.skipif(HOST != "front", reason="grpcio's server has neither HTTP/1.1 nor shares"),
]

WAIT_S, PAUSE_S = 30, 0.01
TTL_S, GRACE_S = 30, 8
"""What the manual advises behind a proxy."""
STREAMS_MAX = 100
TEAMS = ("shop", "bank")
LAST = "last"


class Team:
    """Makes calls of every kind through a proxy, and compares their outcomes with what a direct client sees."""

    def __init__(self, name: str, direct: Client, through: Callable[..., Client]) -> None:
        self._name, self._direct, self._through = name, direct, through
        self._done = Event()
        self.counts: dict[str, int] = {}
        """How many calls of each kind have ended."""
        self._outcomes: dict[str, dict[str, bool | None]] = {"publish": {}, "unnumbered": {}}
        """Whether each call that is never retried says that it took effect. None stands for an unknown outcome."""

    @contextmanager
    def working(self) -> Iterator[None]:
        name, direct = self._name, self._direct
        with ThreadPoolExecutor(16) as pool, ExitStack() as stack:
            client = stack.enter_context(self._through())
            plain = stack.enter_context(self._through(numbered_writes=False))
            lost = []
            life = {"ttl_s": TTL_S, "disconnect_grace_s": GRACE_S}
            session = stack.enter_context(client.session(on_lost=lost.append, **life))
            session.put(f"/{name}/alive", "yes")
            stack.enter_context(client.register(name, "127.0.0.1", 80, **life))
            registered = direct.range(f"/services/{name}/", prefix=True).kvs
            held = stack.enter_context(direct.lock(name))
            wanted = stack.enter_context(ExitStack())
            waiting = pool.submit(wanted.enter_context, client.lock(name, **life))
            witness = pool.submit(messages, stack.enter_context(direct.subscribe(name)))
            heard = pool.submit(
                messages, subscription := stack.enter_context(client.subscribe(name))
            )
            watched = pool.submit(values, stack.enter_context(client.watch(f"/{name}/numbered")))
            calls = {
                "read": lambda _: self._read(client),
                "numbered": partial(client.put, f"/{name}/numbered"),
                "lock": lambda _: self._lock(client.lock(f"{name}-brief", **life)),
                "publish": partial(self._once, "publish", partial(client.publish, name)),
                "unnumbered": partial(
                    self._once, "unnumbered", lambda n: plain.put(f"/{name}/once/{n}", n)
                ),
            }
            self.counts = dict.fromkeys(calls, 0)
            self._running = [pool.submit(self._repeat, *each) for each in calls.items()]
            try:
                yield
            finally:
                self._done.set()
            for each in self._running:
                each.result()

            assert not waiting.done(), waiting.result()
            held.release()
            waiting.result(WAIT_S)
            assert not lost and direct.get(f"/{name}/alive").text == "yes"
            assert registered and direct.range(f"/services/{name}/", prefix=True).kvs == registered
            client.put(f"/{name}/numbered", LAST)
            assert watched.result(WAIT_S) == [str(n) for n in range(self.counts["numbered"])]
            # A subscriber misses what is published while it reconnects.
            wait_until(lambda: direct.publish(name, LAST) and heard.done())
            assert len(set(heard.result())) == len(heard.result()) and subscription.interruptions
            self._check("publish", witness.result(WAIT_S))
            written = list(direct.range_all(f"/{name}/once/", prefix=True))
            self._check("unnumbered", [kv.text for kv in written for _ in range(kv.version)])

    def await_progress(self) -> None:
        """Waits until several more calls of each kind have ended."""
        goals = {kind: count + 10 for kind, count in self.counts.items()}

        def reached() -> bool:
            for each in self._running:
                assert not each.done(), each.result()
            return all(self.counts[kind] >= goal for kind, goal in goals.items())

        wait_until(reached, 2 * WAIT_S, lambda: f"{self.counts} of {goals}")

    def _repeat(self, kind: str, call: Callable[[str], object]) -> None:
        while not self._done.wait(PAUSE_S):
            call(str(self.counts[kind]))
            self.counts[kind] += 1

    def _read(self, client: Client) -> None:
        written = self.counts["numbered"]
        found = client.get(f"/{self._name}/numbered")
        assert (found.version if found else 0) >= written

    def _lock(self, lock) -> None:
        with lock:
            pass

    def _once(self, kind: str, call: Callable[[str], object], number: str) -> None:
        try:
            call(number)
            self._outcomes[kind][number] = True
        except OutcomeUnknown:
            self._outcomes[kind][number] = None
        except Unavailable:
            self._outcomes[kind][number] = False

    def _check(self, kind: str, effects: list[str]) -> None:
        outcomes, happened = self._outcomes[kind], set(effects)
        assert len(happened) == len(effects), f"a call took effect twice: {kind}"
        untrue = {n: said for n, said in outcomes.items() if said is (n not in happened)}
        assert not untrue, kind
        assert outcomes[str(len(outcomes) - 1)], f"the last call failed: {kind}"


def messages(subscription) -> list[str]:
    return list(iter(lambda: subscription.next().text, LAST))


def values(watch) -> list[str]:
    found: list[str] = []
    while LAST not in found:
        found += [event.kv.text for event in watch.next().events]
    return found[:-1]


def disturb(proxy: Proxy, teams: list[Team], rounds: int) -> None:
    with ExitStack() as stack:
        for team in teams:
            stack.enter_context(team.working())
        for event in (lambda: None, *(proxy.reload, proxy.restart, proxy.crash) * rounds):
            event()
            for team in teams:
                team.await_progress()


@pytest.mark.parametrize(
    "rounds", [pytest.param(1, marks=pytest.mark.ci), pytest.param(6, marks=pytest.mark.full)]
)
@pytest.mark.parametrize("kind", [Traefik, Nginx])
def test_calls_of_every_kind_go_on(shared_cluster, tmp_path, kind, rounds):
    with (
        kind(shared_cluster.endpoints, tmp_path, None) as proxy,
        connect(shared_cluster.endpoints, timeout_s=WAIT_S) as direct,
    ):
        through = partial(connect, proxy.address, timeout_s=WAIT_S)
        disturb(proxy, [Team(f"{kind.__name__}{rounds}".lower(), direct, through)], rounds)


@dataclass
class Secured:
    """A cluster with TLS and a user for each team."""

    cluster: Cluster
    authority: Authority

    def connect(self, user: str, address, **options) -> Client:
        login = {"user": user, "password": f"secret of {user}"}
        return connect(address, tls=Tls(self.authority.file), timeout_s=WAIT_S, **login, **options)


@pytest.fixture
def secured(tmp_path, request, monkeypatch) -> Iterator[Secured]:
    authority = Authority(tmp_path)
    certificate, key = map(str, authority.issue("node", "127.0.0.1"))
    monkeypatch.setenv("COORDINATOR_TLS_CERT_FILE", certificate)
    monkeypatch.setenv("COORDINATOR_TLS_KEY_FILE", key)
    monkeypatch.setenv("COORDINATOR_CACERT", str(authority.file))
    monkeypatch.setenv("COORDINATOR_LIMITS_STREAMS_MAX", str(STREAMS_MAX))
    for cluster in run_cluster(tmp_path / "cluster", request):
        cluster.wait_accounts()
        with connect(cluster.endpoints, tls=Tls(authority.file), timeout_s=WAIT_S) as admin:
            for name in ("root", *TEAMS):
                admin.add_user(name, f"secret of {name}")
                if name != "root":
                    admin.add_role(name)
                    admin.grant_permission(name, "read-write", "/", prefix=True)
                admin.grant_role(name, name)
            admin.enable_auth()
        found = Secured(cluster, authority)
        yield found
        with found.connect("root", cluster.endpoints) as root:
            root.disable_auth()


@pytest.mark.full
@needs_openssl
@pytest.mark.parametrize("kind", [Traefik, Nginx])
def test_two_teams_go_on_with_tls_and_logins(secured, tmp_path, kind):
    nodes = secured.cluster.endpoints
    with kind(nodes, tmp_path, secured.authority) as proxy, secured.connect("root", nodes) as root:
        teams = [Team(name, root, partial(secured.connect, name, proxy.address)) for name in TEAMS]
        disturb(proxy, teams, rounds=4)


@pytest.mark.full
@needs_openssl
def test_a_team_behind_traefik_uses_up_only_its_own_share(secured, tmp_path):
    node, idle = secured.cluster.endpoints[0], queue.SimpleQueue()
    trusted = grpc.ssl_channel_credentials(secured.authority.file.read_bytes())
    with (
        Traefik([node], tmp_path, secured.authority) as proxy,
        secured.connect("root", node) as root,
        grpc.secure_channel(proxy.address, trusted) as channel,
        ExitStack() as stack,
    ):
        metadata = [("token", root.create_api_token("shop").secret)]
        streams = []
        for _ in range(STREAMS_MAX - 10):
            stack.callback(idle.put, None)
            watch = channel.stream_stream("/coordinator.v1.Watch/Watch")
            streams.append(watch(iter(idle.get, None), metadata=metadata))
        wait_until(lambda: sum(each.done() for each in streams) >= 10)
        assert all("'shop' holds its fair" in each.details() for each in streams if each.done())
        with secured.connect("bank", proxy.address) as bank, bank.watch("/a") as watch:
            bank.put("/a", "1")
            assert watch.next(WAIT_S).events[0].kv.text == "1"
