"""Runs the same program on two servers, and describes the differences."""

from collections.abc import Iterator
from typing import Any

from coordinator.gateways.etcd.pb import watch_pb2
from tests.etcd.programs import END, Program, WatchPlan
from tests.etcd.remote import Answer, Remote, Watching, plain

FAULTS = (
    "etcdserver: key not found",
    "etcdserver: requested lease not found",
    "etcdserver: mvcc: required revision is a future revision",
    "etcdserver: mvcc: required revision has been compacted",
)
"""If a request has several of these errors, etcd 3.7 reports a different error than etcd 3.4 and our node do."""


def run(remote: Remote, program: Program, revision: int) -> tuple[list[Answer], list[Any]]:
    """Returns the replies to the steps and the events of each watch. The program begins at this revision."""
    live = Watching(remote)
    # The event of this key marks the end, because the key is written last and live watches get events in order.
    last = program.prefix + END
    live.create(key=last)
    watches = [plan for plan in program.watches if not plan.start]
    for plan in watches:
        live.create(
            key=plan.key, range_end=plan.range_end, prev_kv=plan.prev_kv, filters=plan.filters
        )
    received = WatchEvents()
    for _ in range(len(watches) + 1):
        received.take(live.next())
    answers = [normalise(remote.call(step.method, step.request)) for step in program.steps]
    # A watch of an empty range is refused, and gets no id.
    numbered = [plan for plan in watches if not plan.range_end or plan.key < plan.range_end]
    ends = [0, *(number for number, plan in enumerate(numbered, 1) if _covers(plan, last))]
    while not all(map(received.ended, ends)):
        received.take(live.next())
    # etcd sends one revision after the other, whereas our node serves the watches in turn. To collect the remaining
    # events of the other watches, read on until the reply to a progress request arrives.
    live.ask_progress()
    while (response := live.next()).watch_id != -1:
        received.take(response)
    live.close()
    seen: list[Any] = [received.of(number) for number in range(-1, len(numbered) + 1)]
    for plan in program.watches:
        if plan.start:
            seen.append(_past(remote, plan, revision))
    return answers, seen


def _covers(plan: WatchPlan, key: bytes) -> bool:
    """Whether a watch receives an event if this key is put."""
    return bool(plan.range_end) and plan.key <= key < plan.range_end and 0 not in plan.filters


def _past(remote: Remote, plan: WatchPlan, revision: int) -> Any:
    # Start no later than the latest revision, which wrote the key that marks the end.
    start = min(revision + plan.start, remote.revision())
    past, received = Watching(remote), WatchEvents()
    past.create(
        key=plan.key,
        range_end=plan.range_end,
        prev_kv=plan.prev_kv,
        filters=plan.filters,
        start_revision=start,
    )
    while not received.ended(0):
        received.take(past.next())
    past.close()
    events = received.of(0)
    if start == remote.compacted_revision():
        # etcd 3.4 has lost the deletes and previous keys of that revision; ours returns them (docs/clients/etcd.md).
        events = [_left_of(word, start) for word in events]
    return [word for word in events if word is not None]


def _left_of(word: Any, revision: int) -> Any:
    """Returns what etcd 3.4 keeps of an event after a compaction to its revision, or None."""
    if not isinstance(word, dict) or int(word["kv"]["mod_revision"]) != revision:
        return word
    if word.get("type") == "DELETE":
        return None
    return {name: value for name, value in word.items() if name != "prev_kv"}


class WatchEvents:
    """The events of the watches of one stream. Servers may split them into messages in different ways."""

    def __init__(self) -> None:
        self._words: dict[int, list[Any]] = {}
        self._last: dict[int, bytes] = {}
        self._canceled: set[int] = set()

    def take(self, response: watch_pb2.WatchResponse) -> None:
        """Adds a response."""
        events = self._words.setdefault(response.watch_id, [])
        if response.created:
            events.append(("created", plain(response)))
        elif response.canceled:
            self._canceled.add(response.watch_id)
            events.append(("canceled", response.cancel_reason, bool(response.compact_revision)))
        for event in response.events:
            assert event.kv.mod_revision <= response.header.revision
            events.append(plain(event))
            self._last[response.watch_id] = event.kv.key

    def ended(self, watch_id: int) -> bool:
        """Whether the watch has received its last event."""
        return watch_id in self._canceled or self._last.get(watch_id, b"").endswith(END)

    def of(self, watch_id: int) -> list[Any]:
        """Returns the events of a watch."""
        return self._words.get(watch_id, [])


def normalise(answer: Answer) -> Answer:
    """Returns a reply without a lease's remaining TTL, and with the lease's keys sorted."""
    code, fields = answer
    if code == "OK" and "grantedTTL" in fields:
        fields = {k: v for k, v in fields.items() if k != "TTL"}
        fields["keys"] = sorted(fields.get("keys", ()))
    return code, fields


def differences(
    program: Program,
    one: tuple[list[Answer], list[Any]],
    other: tuple[list[Answer], list[Any]],
    *,
    newest: bool,
) -> Iterator[str]:
    """Yields the differences between the results of two servers."""
    for number, (step, left, right) in enumerate(zip(program.steps, one[0], other[0], strict=True)):
        if left != right and not (newest and left[1] in FAULTS and right[1] in FAULTS):
            yield f"step {number}: {step.method}\n{step.request}\n  etcd: {left}\n  ours: {right}"
    for number, (received, others) in enumerate(zip(one[1], other[1], strict=True)):
        if received != others:
            yield f"watch {number} of {program.watches}\n  etcd: {received}\n  ours: {others}"
