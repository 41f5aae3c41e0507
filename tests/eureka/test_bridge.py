"""`coordinator bridge-eureka` between a real Eureka, with its self-preservation on, and a cluster."""

import contextlib
from xml.etree import ElementTree

import pytest

from coordinator_client import connect
from tests.eureka.api import JSON, START_S, ask, instances_in, poll, registration, running
from tests.eureka.reference import QUICK_START, server_command
from tests.support.bridging import Library, bridging, move_and_return
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


class Api:
    """Eureka's API as programs use it."""

    def __init__(self, address: str) -> None:
        self.address = address

    def ask(self, method: str, path: str, body: object = None):
        reply = ask(self.address, method, f"/eureka/{path}", body, JSON)
        assert reply.status < 300, reply.body
        return reply

    @contextlib.contextmanager
    def registered(self, name: str, port: int):
        """An instance has the same id on both sides."""
        app, lease = name.upper(), {"durationInSecs": 600}
        body = registration(
            app, f"host:{name}", port={"$": port, "@enabled": "true"}, leaseInfo=lease
        )
        self.ask("POST", f"apps/{app}", body)
        yield
        self.ask("DELETE", f"apps/{app}/host:{name}")

    def ports(self, name: str, status: str = "UP") -> list[int]:
        found = instances_in(self.ask("GET", f"vips/{name}").json).values()
        return [each["port"]["$"] for each in found if each["status"] == status]


@pytest.fixture(scope="module")
def theirs(tmp_path_factory):
    (port,) = find_free_ports(1)
    command = server_command(port, *QUICK_START)
    command.append("--eureka.server.response-cache-update-interval-ms=500")
    # Eureka caches a list although it changed while being encoded, and by default keeps it for three minutes.
    command.append("--eureka.server.response-cache-auto-expiration-in-seconds=5")
    with running(command, tmp_path_factory.mktemp("eureka") / "log"):
        wait_until(lambda: poll(f"127.0.0.1:{port}", "/eureka/apps"), START_S)
        yield Api(f"127.0.0.1:{port}")


@pytest.fixture
def ours(shared_cluster) -> Api:
    return Api(shared_cluster.endpoints[0])


@pytest.fixture
def arguments(theirs, shared_cluster) -> list[str]:
    nodes = ",".join(shared_cluster.endpoints)
    return ["bridge-eureka", "--from", f"http://{theirs.address}/eureka/", "--to", nodes]


def test_three_services_move_and_return(theirs, ours, shared_cluster, arguments, tmp_path) -> None:
    with (
        connect(shared_cluster.endpoints) as client,
        bridging(tmp_path / "log", *arguments) as bridge,
    ):
        move_and_return(bridge, theirs, [ours, Library(client), ours])
        assert bridge.stop() == 0


def test_statuses_and_the_end_of_bridges(theirs, ours, shared_cluster, arguments, tmp_path) -> None:
    arguments += ["--ttl", "9"]
    with (
        connect(shared_cluster.endpoints) as client,
        client.register("new", "127.0.0.1", 2, ttl_s=600, metadata={"a b": "c"}) as new,
        theirs.registered("old", 1),
    ):
        with bridging(tmp_path / "killed", *arguments) as killed:
            killed.wait(lambda: theirs.ports("new") and ours.ports("old"))
            for state, status in (("maintenance", "OUT_OF_SERVICE"), ("passing", "UP")):
                new.set_state(state)
                theirs.ask("PUT", f"apps/OLD/host:old/status?value={status}")
                killed.wait(lambda s=status: theirs.ports("new", s) and ours.ports("old", s))
            ElementTree.fromstring(ask(theirs.address, "GET", "/eureka/apps").body)
            (copy,) = instances_in(theirs.ask("GET", "vips/new").json)
            with bridging(tmp_path / "second", *arguments) as second:
                second.wait_for("to eureka: 1 instances")
                assert second.stop() == 0
            # The stopped bridge has left the copy to the other bridge. This answer is not cached.
            theirs.ask("GET", "apps/{}/{}".format(*copy))
            killed.process.kill()
            killed.wait(lambda: not theirs.ports("new") and not ours.ports("old"))
            assert theirs.ports("old") == [1] and ours.ports("new") == [2]
        with bridging(tmp_path / "stopped", *arguments) as stopped:
            stopped.wait(lambda: theirs.ports("new"))
            assert stopped.stop() == 0
            stopped.wait(lambda: not theirs.ports("new"))
