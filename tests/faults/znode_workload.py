"""A ZooKeeper client that writes and reads the same keys as the other clients of a round."""

import asyncio
import contextlib
import itertools
import random
import time
from collections.abc import Sequence

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.retry import KazooRetry

from tests.faults.workload import KEYS, PAUSE_S_MAX, TIMEOUT_S, Effect, Trace
from tests.linearizability.history import Operation
from tests.linearizability.models import Answer, Get, Put, Swap

PREFIX = "/zk"
"""The prefix of the keys that store znodes."""
UNANSWERED = (
    exceptions.ConnectionLoss,
    exceptions.SessionExpiredError,
    exceptions.SessionMovedError,
    KazooTimeoutError,
)


class ZnodeWorker:
    """One session of kazoo, in a thread."""

    def __init__(
        self, name: str, prefix: str, addresses: Sequence[str], trace: Trace, seed: str
    ) -> None:
        self._name, self._prefix, self._trace = name, prefix, trace
        self._rng = random.Random(seed)
        retry = KazooRetry(max_tries=-1, max_delay=0.2)
        self._client = KazooClient(",".join(addresses), TIMEOUT_S, connection_retry=retry)

    async def run(self, stop: asyncio.Event) -> None:
        await asyncio.to_thread(self._run, stop)

    def _run(self, stop: asyncio.Event) -> None:
        self._client.start_async()
        try:
            for number in itertools.count():
                if stop.is_set():
                    break
                if self._client.connected:
                    key = f"{self._prefix}k{self._rng.randrange(KEYS)}"
                    step = self._rng.choice((self._get, self._set, self._set, self._create))
                    step(key, key.removeprefix(PREFIX), f"{self._name}.{number}")
                time.sleep(self._rng.uniform(0, PAUSE_S_MAX))
        finally:
            self._client.stop()
            self._client.close()

    def _note(self, key: str, input, answer: Answer | None, called_s: float) -> None:
        returned_s = None if answer is None else time.monotonic()
        self._trace.registers.append(
            Operation(self._name, key, input, answer, called_s, returned_s)
        )

    def _get(self, key: str, path: str, _: str) -> None:
        """Reads a znode after a `sync`, without which the read would not be linearizable."""
        called_s = time.monotonic()
        with contextlib.suppress(*UNANSWERED):
            self._client.sync_async(path).get(timeout=TIMEOUT_S)
            try:
                data, stat = self._client.get_async(path).get(timeout=TIMEOUT_S)
            except exceptions.NoNodeError:
                return self._note(key, Get(), Answer(None), called_s)
            self._note(key, Get(), Answer(data.decode()), called_s)
            self._trace.seen.append((key, data.decode(), stat.mzxid))

    def _set(self, key: str, path: str, value: str) -> None:
        self._write(key, Put(value), lambda: self._client.set_async(path, value.encode()))

    def _create(self, key: str, path: str, value: str) -> None:
        self._write(
            key,
            Swap(None, value),
            lambda: self._client.create_async(path, value.encode(), include_data=True),
        )

    def _write(self, key: str, input: Put | Swap, call) -> None:
        trace, called_s = self._trace, time.monotonic()
        try:
            result = call().get(timeout=TIMEOUT_S)
        except UNANSWERED:
            self._note(key, input, None, called_s)
        except (
            exceptions.NoNodeError,
            exceptions.NodeExistsError,
            exceptions.QuotaExceededError,
        ) as error:
            trace.refused.append(input.value)
            if isinstance(error, exceptions.NoNodeError):
                self._note(key, Get(), Answer(None), called_s)
        else:
            stat = result if isinstance(input, Put) else result[1]
            self._note(key, input, Answer(), called_s)
            trace.effects.append(Effect(stat.mzxid, key, input.value, called_s, time.monotonic()))
            trace.by_zookeeper.append(input.value)
