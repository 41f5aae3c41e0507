"""Puts the two guards before a decision: the one for instances with sessions, and the one for the hosts of agents.

Only one node decides on a loss, so two nodes can't be compared. Instead, each `Trial` has services with the same past,
and one trial runs before all nodes restart and one after it.
"""

import asyncio
import json
import random
import time
from itertools import product
from typing import NamedTuple

from coordinator.gateways.consul.services import host_protocol
from tests.cluster.lookups import Caller
from tests.cluster.restarts.calls import RETRY_S, WAIT_S, let_expire, write
from tests.cluster.restarts.history import LONG_S

DEFINITION = json.dumps({"address": "10.1.0.1", "port": 80})


class Case(NamedTuple):
    """A service that has lost half of its instances long ago, and will lose some of the others."""

    on_hosts: bool
    left: int
    losing: int

    @property
    def guarded(self) -> bool:
        """The decision by the manual, in which the old losses play no part."""
        return 2 * self.losing > self.left


def draw_cases(chance: random.Random) -> list[Case]:
    """Returns cases for both guards, whose decisions flip if the instances lost long ago count as alive or as lost."""
    left = chance.choice((4, 5))
    losses = chance.randint(3, left), chance.randint(1, 2)
    return [Case(on_hosts, left, losing) for on_hosts, losing in product((False, True), losses)]


class Trial:
    """A service for each case."""

    def __init__(self, name: str, cases: list[Case], root: Caller) -> None:
        self._services = {case: f"{name}-{number}" for number, case in enumerate(cases)}
        self._root = root
        self._prepared_s = 0.0

    async def prepare(self) -> None:
        """Registers the instances, and loses the first half."""

        async def prepare(case: Case) -> None:
            await asyncio.gather(*(self._register(case, n) for n in range(2 * case.left)))
            await self._lose(case, range(case.left, 2 * case.left))

        await asyncio.gather(*map(prepare, self._services))
        self._prepared_s = time.monotonic()

    async def decide(self) -> dict[Case, bool]:
        """Loses further instances, and returns for each case whether the guard keeps them."""
        # The window is as long as it can be without the old losses, so it grows on a slow machine.
        window_ms = int(800 * (time.monotonic() - self._prepared_s))

        async def decide(case: Case) -> tuple[Case, bool]:
            settings = json.dumps({"guard": {"window_ms": window_ms}})
            await self._put(f"/services/{self._services[case]}/settings", settings)
            return case, await self._lose(case, range(case.losing))

        return dict(await asyncio.gather(*map(decide, self._services)))

    async def _put(self, key: str, value: str) -> None:
        await write(self._root, "PUT", f"/api/v1/keys{key}", value)

    def _key(self, case: Case, number: int) -> str:
        return f"/services/{self._services[case]}/instances/{number}"

    async def _as_agent(self, case: Case, number: int, path: str, body: dict) -> None:
        host = f"{self._services[case]}-{number}"
        await write(self._root, "PUT", f"/v1/{path}/{host}?agent={host}", body)

    async def _join(self, case: Case, number: int, ttl_s: float) -> None:
        host = {"Address": "10.1.0.1", "TtlMs": int(1000 * ttl_s)}
        await self._as_agent(case, number, host_protocol.HOST, host)

    async def _register(self, case: Case, number: int) -> None:
        if case.on_hosts:
            await self._join(case, number, LONG_S)
            service = {"ID": str(number), "Service": self._services[case], "Port": 80}
            await self._as_agent(case, number, host_protocol.SERVICE, {"Service": service})
        else:
            await self._put(self._key(case, number), DEFINITION)

    async def _lose(self, case: Case, numbers: range) -> bool:
        """Lets these instances fall silent together. Waits until the guard has kept all or none, and returns which."""
        if case.on_hosts:
            await asyncio.gather(*(self._join(case, number, 0.5) for number in numbers))
        else:
            await let_expire(self._root, {self._key(case, n): DEFINITION for n in numbers})
        ends_s = time.monotonic() + WAIT_S
        while True:
            found = await write(self._root, "GET", f"/api/v1/services/{self._services[case]}")
            lost = [each for each in found["instances"] if int(each["id"][0]) in numbers]
            marks = {each["guarded"] for each in lost}
            if len(marks) < 2 and all(each["state"] == "critical" for each in lost):
                return any(marks)
            assert time.monotonic() < ends_s, f"no decision on {case}: {lost}"
            await asyncio.sleep(RETRY_S)
