"""Pushes numbered changes to a faulty receiver, while nodes fail.

Each way of pushing is a subclass of `Way` in a test file of this folder, whose receiver does what the guide says. The
variable `SEED` repeats the choices of a run, though not its timing.
"""

import random
import ssl
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from pathlib import Path

import httpx
import redis
from click.testing import CliRunner
from redis.backoff import NoBackoff
from redis.retry import Retry

from coordctl.commands import root as coordctl
from coordinator_client import Client, Tls, connect
from tests.cluster.harness import Cluster
from tests.support.waiting import wait_until

USER, PASSWORD = "root", "top"
WAIT_S = 60.0

Trouble = Callable[[], AbstractContextManager[object]]


@dataclass
class Scene:
    """A running cluster, and what a way of pushing needs to use it."""

    cluster: Cluster
    client: Client
    """A client with all rights."""
    tls: Tls | None
    """The certificate of a user with all rights. It is None if the cluster has neither TLS nor authentication."""
    folder: Path
    chance: random.Random
    exits: ExitStack
    """The contexts that are left at the end of the test, before the cluster stops."""

    def connect(self) -> Client:
        """Returns a new client that logs in with a password, and thus gets a token if authentication is on."""
        return connect(
            self.cluster.endpoints, tls=self.tls, user=USER, password=PASSWORD, timeout_s=WAIT_S
        )

    def http(self) -> httpx.Client:
        """Returns a new client for the HTTP API of the first node, with all rights."""
        context = ssl.create_default_context(cafile=self.tls and self.tls.ca_file)
        if self.tls:
            context.load_cert_chain(self.tls.cert_file, self.tls.key_file)
        url = f"{'https' if self.tls else 'http'}://{self.cluster.endpoints[0]}/api/v1/"
        return self.exits.enter_context(httpx.Client(base_url=url, verify=context, timeout=WAIT_S))


class Way(ABC):
    """A way of pushing changes, together with its receiver. The constructor of a subclass starts the receiver."""

    batch_sizes: Sequence[int] = (1, 5, 40)
    """The numbers of changes that one call of `send` may get."""

    def __init__(self, scene: Scene) -> None:
        self.scene = scene
        self.processed: list[int] = []
        """The changes that the receiver has acted on, in that order."""
        self.reported_lost: set[int] = set()
        """The changes that may be missing, according to a report that the manual describes."""

    @abstractmethod
    def send(self, numbers: range) -> None:
        """Makes the changes with these numbers. One node may be down meanwhile."""

    @abstractmethod
    def troubles(self) -> Sequence[Trouble]:
        """Returns context managers in whose blocks the receiver is down, slow, starting or limited in size."""

    def missing(self, sent: range) -> list[int]:
        """Returns the changes that the receiver has neither processed nor been told that it lost."""
        return sorted(set(sent) - set(self.processed) - self.reported_lost)

    def settle(self, sent: range) -> None:
        """Waits until no change is missing. The receiver has no trouble, and all nodes are running."""
        wait_until(
            lambda: not self.missing(sent),
            WAIT_S,
            lambda: f"changes were lost in silence, beginning with {self.missing(sent)[:10]}",
        )


def push_through(way: Way) -> None:
    """Sends changes during each trouble, and checks that each is processed once and in order, or reported as lost."""
    cluster, chance = way.scene.cluster, way.scene.chance
    sent = range(1, 1)

    def send() -> None:
        nonlocal sent
        numbers = range(sent.stop, sent.stop + chance.choice(way.batch_sizes))
        way.send(numbers)
        sent = range(1, numbers.stop)

    troubles = way.troubles()
    for trouble in chance.sample(troubles, len(troubles)):
        fail, victim = chance.choice((cluster.kill, cluster.end)), chance.randint(1, 3)
        print(f"from change {sent.stop}: {trouble.__name__}, and {fail.__name__} node {victim}")
        send()
        with trouble():
            send()
            fail(victim)
            send()
        cluster.recover()
        way.settle(sent)
    send()
    way.settle(sent)
    repeated = [number for number, count in Counter(way.processed).items() if count > 1]
    assert not repeated, "changes were processed more than once"
    assert way.processed == sorted(way.processed), "changes were processed out of order"
    assert sent[-1] in way.processed, "the receiver still loses changes after all troubles"


def connect_redis(scene: Scene) -> redis.Redis:
    """Returns a Redis client of the leader.

    The client sends a password even if authentication is off, and never retries a command.
    """
    host, port = scene.cluster.nodes[scene.cluster.wait_ready() - 1].gateways["redis"].split(":")
    options = {"password": PASSWORD, "retry": Retry(NoBackoff(), 0), "socket_timeout": WAIT_S}
    if tls := scene.tls:
        options |= {"username": USER, "ssl": True, "ssl_ca_certs": tls.ca_file}
        options |= {"ssl_certfile": tls.cert_file, "ssl_keyfile": tls.key_file}
    return redis.Redis(host, int(port), protocol=2, **options)


def run(scene: Scene, command: str):
    return CliRunner().invoke(
        coordctl, ["--endpoints", scene.cluster.endpoints[0], *command.split()]
    )
