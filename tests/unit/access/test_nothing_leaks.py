"""Nothing that a user sees depends on keys that it may not read.

For each seed, the test runs two members that differ only in such keys (`twins.py`). Set `SEED` to repeat a run.
"""

import asyncio
import os
import random
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import pytest
from msgspec.structs import replace

from coordinator.access.user_catalog import UserCatalog
from coordinator.access.user_node import UserNode, UserState
from coordinator.features.webhooks import management
from coordinator.gateways.etcd import concurrency
from coordinator.gateways.etcd.pb import watch_pb2 as etcd_watch
from coordinator.node.reads.watches import WatchStream
from coordinator.state import accounts
from coordinator.state.accounts import Need
from coordinator.state.authorisation import Authorisation
from coordinator.state.commands import Op, Put, Range, Selector, Txn, Write
from coordinator.state.model import SYSTEM, Access
from coordinator_client.pb import registry_pb2, watch_pb2
from tests.support.thoroughness import share
from tests.unit.access.twins import Leak, Seen, Twin, Twins, seen, twins
from tests.unit.access.user_requests import KEYS, UserRequests

pytestmark = pytest.mark.ci

SEEDS = share(25)
STEPS = 60
INTERFACES = ("native", "native", "etcd", "etcd", "json", "dns")


async def run(seed: int, folder: Path, interfaces: Sequence[str] = INTERFACES) -> None:
    """Lets a user with random rights make random requests. Raises Leak if the members differ."""
    chance = random.Random(seed)
    async with twins(chance, folder) as both:
        requests = UserRequests(chance, [key for key in KEYS if both.may(Access.READ, key)])
        watches = []
        for step in range(STEPS):
            if step in (10, 20, 30):
                watches.append(Watches(both, requests))
                await watches[-1].begin()
            await (both.write() if chance.random() < 0.4 else ask(both, requests, interfaces))
        for watch in watches:
            await watch.end()


async def ask(both: Twins, requests: UserRequests, interfaces: Sequence[str]) -> None:
    """Makes one request."""
    kind = requests.one_of(*interfaces)
    if kind == "dns":
        name, type = requests.dns()
        await both.compare((name, type), lambda twin: twin.ask(name, type))
        return
    if kind == "rest":
        sent = requests.rest()
        await both.compare(sent, lambda twin: twin.call_rest(*sent))
        return
    method, request = requests.native() if kind == "native" else requests.etcd()

    async def send(twin: Twin) -> Seen:
        found = await (twin.call_json if kind == "json" else twin.call)(method, request)
        # A refused caller of a lock is removed from the queue in the background.
        await asyncio.gather(*concurrency._cleanups)
        return found

    await both.compare((kind, method, request), send)


class Watches:
    """The same keys, watched over both APIs, and a service."""

    def __init__(self, both: Twins, requests: UserRequests) -> None:
        self._both = both
        of = requests.one_of
        selector, self._service = requests.selector(), of("web", "db", "")
        start = max(2, both.revision - of(0, 5, 9)) if of(True, False) else 0
        self._key = selector.key
        native = watch_pb2.WatchCreate(
            watch_id=1,
            selector=selector,
            start_revision=start,
            with_snapshot=not start and of(False, True),
            prev_kv=of(False, True),
        )
        etcd = etcd_watch.WatchCreateRequest(
            key=selector.key,
            range_end=selector.range_end,
            start_revision=start,
            prev_kv=native.prev_kv,
        )
        self._asked = (
            ("coordinator.v1.Watch/Watch", watch_pb2.WatchRequest(create=native)),
            ("etcdserverpb.Watch/Watch", etcd_watch.WatchRequest(create_request=etcd)),
            (
                "coordinator.v1.Registry/Watch",
                registry_pb2.RegistryWatchRequest(service=self._service),
            ),
        )
        self._streams: dict[tuple[Twin, str], Any] = {}

    async def begin(self) -> None:
        """Begins all watches on both members, and waits until they have begun."""
        for member in self._both.members:
            for method, request in self._asked:
                stream = await member.watch(method, request)
                self._streams[member, method] = stream, [await _read(stream)]

    async def end(self) -> None:
        """Compares all that was sent until a last change, which the user can see if the watch was allowed."""
        instance = f"/services/{self._service or 'web'}/instances/last".encode()
        for key in (self._key, instance):
            await self._both.apply(
                Write(Put(key, b'{"address":"10.0.0.9","port":9}'), author=SYSTEM)
            )
        last = self._both.revision - 1
        for method, _ in self._asked:
            await self._both.compare(self._asked, partial(self._events, method, last))

    async def _events(self, method: str, last: int, member: Twin) -> Seen:
        stream, messages = self._streams[member, method]
        found: list[Seen] = []
        while True:
            message = messages.pop() if messages else await _read(stream)
            events, revision, ended = _content(message)
            found += events
            if ended or revision >= last:
                stream.cancel()
                return found


async def _read(stream: Any) -> Any:
    try:
        async with asyncio.timeout(20):
            return await stream.read()
    except grpc.aio.AioRpcError as error:
        return error


def _content(message: Any) -> tuple[list[Seen], int, bool]:
    """Returns the events in a message, their newest revision, and whether the watch has ended.

    Ignores how the events are distributed over messages, because that depends on timing.
    """
    if isinstance(message, grpc.aio.AioRpcError):
        return [message.code(), message.details()], 0, True
    content = seen(message)
    content.pop("header", None)
    if isinstance(message, registry_pb2.RegistryWatchResponse):
        return [content], message.revision, False
    if isinstance(message, etcd_watch.WatchResponse):
        events = content.pop("events", [])
        revision = max((event.kv.mod_revision for event in message.events), default=0)
        return [*events, *([content] if content else [])], revision, message.canceled
    batches = message.events.batches
    parts = content["events"]["batches"] if batches else [content]
    return parts, max((b.revision for b in batches), default=0), message.HasField("canceled")


async def test_nothing_depends_on_keys_that_a_user_may_not_read(tmp_path: Path) -> None:
    first = int(os.environ.get("SEED") or random.SystemRandom().randrange(10**9))
    for seed in range(first, first + (1 if "SEED" in os.environ else SEEDS)):
        print(f"SEED={seed}")
        await run(seed, tmp_path, (*INTERFACES, "rest", "rest"))


# --- the test finds holes -----------------------------------------------------------------------------


def unchecked_counts(patch: pytest.MonkeyPatch) -> None:
    checked = UserState.range

    def range(self: UserState, query: Range, *more: Any, **options: Any) -> Any:
        if query.count_only:
            return self._node.state.range(query, *more, **options)
        return checked(self, query, *more, **options)

    patch.setattr(UserState, "range", range)


def unchecked_compares(patch: pytest.MonkeyPatch) -> None:
    checked = accounts.needs_of

    def needs_of(op: Op) -> Iterator[Need]:
        return checked(replace(op, compares=()) if isinstance(op, Txn) else op)

    patch.setattr(accounts, "needs_of", needs_of)


def watches_of_the_first_key(patch: pytest.MonkeyPatch) -> None:
    def open_watch_stream(self: UserNode) -> WatchStream:
        def allows(selector: Selector) -> bool:
            return self.rights.missing(Range(Selector(selector.key))) is None

        return self._node.open_watch_stream(allows)

    patch.setattr(UserNode, "open_watch_stream", open_watch_stream)


def results_of_others(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Authorisation, "may_number", lambda *_: True)


def serial_of_all_services(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(UserCatalog, "revision", property(lambda self: self._catalog.revision))


def webhooks_of_others(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(management, "_may_see", lambda *_: True)


@pytest.mark.parametrize(
    ("plant", "interfaces"),
    [
        (unchecked_counts, INTERFACES),
        *(
            pytest.param(plant, interfaces, marks=[pytest.mark.full, pytest.mark.timeout(900)])
            for plant, interfaces in (
                (unchecked_compares, INTERFACES),
                (watches_of_the_first_key, INTERFACES),
                (results_of_others, INTERFACES),
                (serial_of_all_services, INTERFACES),
                (webhooks_of_others, ("rest",)),
            )
        ),
    ],
)
async def test_planted_holes_are_found(
    plant: Callable[[pytest.MonkeyPatch], None],
    interfaces: Sequence[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    plant(monkeypatch)
    with pytest.raises(Leak):
        for seed in range(100):
            await run(seed, tmp_path, interfaces)
