"""A client of Consul's API that writes and reads the same keys as the other clients of a round, and takes a lock."""

import asyncio
import contextlib
import json
import random
import time
from base64 import b64decode, b64encode
from collections.abc import Sequence
from typing import Any

import aiohttp

from tests.faults.workload import KEYS, PAUSE_S_MAX, Effect, Trace, http_session
from tests.faults.znode_workload import PREFIX
from tests.linearizability.history import Operation
from tests.linearizability.models import Answer, Get, Put, Swap
from tests.linearizability.tenures import Tenure, guarded_value

TTL_S = 1
SESSION_S = 2 * TTL_S
"""How long a session lasts after a renewal, as in Consul."""
ENVIRONMENT = {
    "COORDINATOR_CONSUL_PREFIX": f"{PREFIX}/",
    "COORDINATOR_TIMING_CONSUL_SESSION_TTL_MS_MIN": str(1_000 * TTL_S),
}
"""The settings of the nodes."""


class Unanswered(Exception):
    """The request may or may not have had an effect."""


class Refused(Exception):
    """The request had no effect."""


class ConsulWorker:
    """One client, which sends each request to a random node."""

    def __init__(
        self, name: str, prefix: str, addresses: Sequence[str], trace: Trace, seed: str
    ) -> None:
        self._name, self._prefix, self._addresses, self._trace = name, prefix, addresses, trace
        self._rng = random.Random(seed)
        self._lock = f"locks/{_entry(prefix).strip('/')}"
        """The lock's key. It is outside the round's prefix, because the end of a session writes its value again."""
        self._number = 0
        self._http: aiohttp.ClientSession

    async def run(self, stop: asyncio.Event) -> None:
        async with http_session() as self._http:
            while not stop.is_set():
                key = f"{self._prefix}k{self._rng.randrange(KEYS)}"
                step = self._rng.choice((self._get, self._set, self._swap, self._swap, self._hold))
                with contextlib.suppress(Unanswered, Refused):
                    await step(key)
                await asyncio.sleep(self._rng.uniform(0, PAUSE_S_MAX))

    async def _ask(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request to a random node. Returns the JSON of the reply, or None for status 404."""
        url = f"http://{self._rng.choice(self._addresses)}/v1/{path}"
        data = body if isinstance(body, str | None) else json.dumps(body)
        try:
            async with self._http.request(method, url, data=data) as reply:
                status, text = reply.status, await reply.text()
        except aiohttp.ClientConnectorError:
            raise Refused from None
        except aiohttp.ClientError, TimeoutError:
            raise Unanswered from None
        if status in (200, 404):
            return json.loads(text) if status == 200 else None
        if status in (409, 429):
            raise Refused
        if status not in (500, 503):
            self._trace.odd.append(f"{method} {path}: {status} {text}")
        raise Unanswered

    def _value(self) -> str:
        self._number += 1
        return f"{self._name}.{self._number}"

    async def _get(self, key: str) -> tuple[str | None, int]:
        called_s = time.monotonic()
        found = await self._ask("GET", f"kv/{_entry(key)}")
        value, index = None, 0
        if found is not None:
            value, index = b64decode(found[0]["Value"]).decode(), found[0]["ModifyIndex"]
            self._trace.seen.append((key, value, index))
        self._trace.registers.append(
            Operation(self._name, key, Get(), Answer(value), called_s, time.monotonic())
        )
        return value, index

    async def _set(self, key: str) -> None:
        await self._write(key, Put(self._value()), "")

    async def _swap(self, key: str) -> None:
        value, index = await self._get(key)
        check = _step("check-index" if index else "check-not-exists", _entry(key), Index=index)
        condition = self._rng.choice((f"?cas={index}", check))
        await self._write(key, Swap(value, self._value()), condition)

    async def _write(self, key: str, input: Put | Swap, condition: str | dict[str, Any]) -> None:
        """Writes a key. `condition` is the query string of a plain request, or the first step of a transaction."""
        trace, called_s = self._trace, time.monotonic()
        try:
            if isinstance(condition, str):
                if not await self._ask("PUT", f"kv/{_entry(key)}{condition}", input.value):
                    raise Refused
            else:
                write = _step("set", _entry(key), Value=b64encode(input.value.encode()).decode())
                revision = await self._transact(condition, write)
                trace.effects.append(Effect(revision, key, input.value, called_s, time.monotonic()))
        except Unanswered:
            trace.registers.append(Operation(self._name, key, input, None, called_s, None))
        except Refused:
            trace.refused.append(input.value)
        else:
            trace.by_consul.append(input.value)
            trace.registers.append(
                Operation(self._name, key, input, Answer(), called_s, time.monotonic())
            )

    async def _transact(self, *steps: dict[str, Any]) -> int:
        """Runs a transaction, and returns the ModifyIndex of the key in its last step."""
        return (await self._ask("PUT", "txn", steps))["Results"][-1]["KV"]["ModifyIndex"]

    async def _hold(self, key: str) -> None:
        """Tries to get the lock with a new session, and writes the key while it believes that it has the lock."""
        opened_s = time.monotonic()
        session = {"TTL": f"{TTL_S}s", "LockDelay": self._rng.choice(("0s", "50ms"))}
        id = (await self._ask("PUT", "session/create", session))["ID"]
        fence = await self._transact(_step("lock", self._lock, Session=id))
        tenure = Tenure(self._lock, id, fence, time.monotonic(), opened_s + SESSION_S)
        self._trace.tenures.append(tenure)
        for _ in range(self._rng.randrange(1, 4)):
            # Sometimes the holder pauses for longer than its session lasts.
            await asyncio.sleep(self._rng.choices((PAUSE_S_MAX, 1.5 * SESSION_S), (30, 1))[0])
            value = guarded_value(self._lock, fence, self._value())
            await self._write(key, Put(value), _step("check-session", self._lock, Session=id))
            sent_s = time.monotonic()
            if await self._ask("PUT", f"session/renew/{id}"):
                tenure.ended_s = sent_s + SESSION_S
        tenure.ended_s = min(tenure.ended_s, time.monotonic())
        release = (f"kv/{self._lock}?release={id}", f"session/destroy/{id}")
        await self._ask("PUT", self._rng.choice(release))


def _entry(key: str) -> str:
    return key.removeprefix(f"{PREFIX}/")


def _step(verb: str, entry: str, **fields: object) -> dict[str, Any]:
    return {"KV": {"Verb": verb, "Key": entry, **fields}}
