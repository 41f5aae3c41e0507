"""Runs docs/guides/add-cache-servers.md with Redis and memcached.

No call fails, and all callers agree on which server has each key.
"""

import contextlib
import socket

import pytest

from coordinator_client import ConsistentHash
from tests.guides.programs import WAIT_S, provide
from tests.support.guides import files_of, repeating, save, started
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

KEYS = [f"user-{number}" for number in range(100)]
CACHES = {
    "redis": ("redis-server", "SETNX {} 1\r\n", {b":0\r\n": "hit", b":1\r\n": "miss"}),
    "memcached": (
        "memcached",
        "add {} 0 0 1\r\n1\r\n",
        {b"NOT_STORED\r\n": "hit", b"STORED\r\n": "miss"},
    ),
}
"""Each cache has a program, a request that stores a key if it is missing, and two possible replies."""


@pytest.mark.parametrize("kind", CACHES)
def test_servers_are_added_and_restarted_while_a_caller_runs(kind, cluster, client, folder):
    program, request, replies = CACHES[kind]
    save(files_of("add-cache-servers.md"), folder)
    # The delay stands for a busy machine, on which the registration comes before the open port.
    provide(program, folder, first='sleep 1; set -- "$@" $more_options')
    first, second, third, broken = find_free_ports(4)
    rounds = []

    def start(port, more_options=""):
        script = f"sh start-{kind}.sh"
        return servers.enter_context(
            started(script, folder, cluster, port=port, more_options=more_options)
        )

    def ask(balancer, key):
        # Use a plain socket, because the caches' client libraries would hide failures by retrying.
        with (
            balancer.pick(key) as call,
            socket.create_connection((call.instance.address, call.instance.port), WAIT_S) as link,
            link.makefile("rb") as lines,
        ):
            link.sendall(request.format(key).encode())
            return call.instance.port, replies[lines.readline()]

    def places_among(*ports):
        """Returns the port of each key, after checking that a new caller finds the running caller's keys there."""
        wait_until(lambda: {each.port for each in view.instances() if each.healthy} == {*ports})
        before = len(rounds)
        wait_until(lambda: len(rounds) >= before + 2)
        places = [port for port, _ in rounds[-1]]
        with client.discover("cache") as new_view:
            new = new_view.balancer(ConsistentHash())
            assert [ask(new, key) for key in KEYS] == [(port, "hit") for port in places]
        assert {*places} == {*ports}
        return places

    with contextlib.ExitStack() as servers, client.discover("cache") as view:
        restarted = start(first)
        wait_until(lambda: any(each.healthy for each in view.instances()), WAIT_S)
        running = view.balancer(ConsistentHash())
        with repeating(lambda: rounds.append([ask(running, key) for key in KEYS]), pause_s=0.1):
            start(second)
            of_two = places_among(first, second)

            assert start(broken, "--no-such-option").wait(WAIT_S) != 0
            assert places_among(first, second) == of_two

            start(third)
            of_three = places_among(first, second, third)
            assert {new for old, new in zip(of_two, of_three, strict=True) if new != old} == {third}

            restarted.terminate()
            assert restarted.wait(WAIT_S) == 0
            places_among(second, third)
            start(first)
            assert places_among(first, second, third) == of_three
