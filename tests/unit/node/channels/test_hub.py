"""Channels over several members."""

import asyncio
from collections import Counter
from collections.abc import Sequence

import msgspec
import pytest

from coordinator.errors import RequestError, Status, permission_denied
from coordinator.node.channels import exchange, hub
from coordinator.node.member import MemberNode
from coordinator.node.messages import (
    ChannelQuestion,
    ChannelReport,
    Delivered,
    encode_message,
)
from coordinator.settings.core import Limits
from coordinator.state.commands import AddRole, AddUser, ChangeAccounts, GrantRole
from coordinator.state.model import SYSTEM
from tests.support.bus import Bus
from tests.support.waiting import soon

pytestmark = pytest.mark.virtual_clock

Received = tuple[bytes, bytes, bytes | None]
"""A channel, a message, and the pattern."""


class Client:
    """A subscriber that takes its messages at once, unless it is `slow`."""

    def __init__(self, node: MemberNode, *names: bytes, patterns: Sequence[bytes] = ()) -> None:
        self.slow = False
        self.received: list[Received] = []
        self.subscriber = node.open_subscriber(self.take)
        for name in names:
            self.subscriber.subscribe(name)
        for pattern in patterns:
            self.subscriber.subscribe(pattern, pattern=True)

    def take(self) -> None:
        while not self.slow and (taken := self.subscriber.take(1 << 20)):
            for run, pattern in taken:
                self.received += [(run.channel, payload, pattern) for payload in run.payloads]


async def publish(node: MemberNode, channel: bytes, *payloads: bytes) -> list[int]:
    async with asyncio.timeout(5):
        return await asyncio.gather(*(node.publish(channel, payload) for payload in payloads))


async def test_a_message_reaches_the_subscribers_of_all_members() -> None:
    async with Bus() as bus:
        clients = [Client(node, b"news") for node in bus.nodes]
        matching = Client(bus.nodes[2], b"news", patterns=[b"n*", b"x*"])
        other = Client(bus.nodes[1], b"sport")
        assert await publish(bus.nodes[0], b"news", b"1", b"2") == [5, 5]
        for client in clients:
            assert client.received == [(b"news", b"1", None), (b"news", b"2", None)]
        assert Counter(matching.received) == Counter(
            (b"news", payload, pattern) for payload in (b"1", b"2") for pattern in (None, b"n*")
        )
        assert not other.received
        matching.subscriber.unsubscribe(b"news")
        clients[0].subscriber.close()
        assert await publish(bus.nodes[1], b"news", b"3") == [3]


async def test_the_messages_of_a_publisher_keep_their_order() -> None:
    async with Bus() as bus:
        clients = [Client(node, b"a", b"b", patterns=[b"c*"]) for node in bus.nodes]
        sent = [(b"abc"[n * n % 3 : n * n % 3 + 1], b"%d" % n) for n in range(500)]
        futures = []
        for number, (channel, payload) in enumerate(sent):
            futures.append(bus.nodes[0].publish(channel, payload))
            if number % 7 == 0:
                await asyncio.sleep(0)
        async with asyncio.timeout(5):
            assert set(await asyncio.gather(*futures)) == {3}
        for client in clients:
            assert [(channel, payload) for channel, payload, _ in client.received] == sent


async def test_a_silent_member_delays_publishers_only_once(
    monkeypatch: pytest.MonkeyPatch, reported
) -> None:
    monkeypatch.setattr(exchange, "ANSWER_TIMEOUT_S", 0.05)
    async with Bus() as bus:
        late = Client(bus.nodes[1], b"news")
        Client(bus.nodes[2], b"news")
        assert await publish(bus.nodes[0], b"news", b"1") == [2]
        held: list[bytes] = []

        def hold(origin: int, member: int, payload: bytes) -> bool:
            if member == 2:
                held.append(payload)
            return member != 2

        bus.tap = hold
        assert await publish(bus.nodes[0], b"news", b"2") == [1]
        loop = asyncio.get_running_loop()
        began = loop.time()
        for number in range(20):
            assert await publish(bus.nodes[0], b"news", b"%d" % number) == [1]
        assert loop.time() - began < 0.05 * 20
        bus.tap = lambda *_: True
        for payload in held:
            bus.nodes[1].message_received(1, payload)
        await bus.settle()
        assert len(late.received) == 22
        assert await publish(bus.nodes[0], b"news", b"3") == [2]
    assert reported("id") == [2]


async def test_a_lost_connection_ends_the_wait() -> None:
    async with Bus() as bus:
        Client(bus.nodes[1], b"news")
        assert await publish(bus.nodes[0], b"news", b"1") == [1]
        bus.tap = lambda origin, member, payload: member != 2
        waiting = bus.nodes[0].publish(b"news", b"2")
        await bus.settle()
        assert not waiting.done()
        bus.cut |= {(1, 2), (2, 1)}
        bus.nodes[0].peer_changed(2, False)
        assert await waiting == 0


async def test_little_is_under_way_to_a_member_and_the_rest_is_limited() -> None:
    limits = Limits(peer_messages_size_bytes_max=1 << 20)
    async with Bus("ab", limits) as bus:
        Client(bus.nodes[1], b"news")
        await publish(bus.nodes[0], b"news", b"")
        under_way = []

        def hold(origin: int, member: int, payload: bytes) -> bool:
            if member == 2:
                under_way.append(len(payload))
            return member != 2

        bus.tap = hold
        waiting = [bus.nodes[0].publish(b"news", bytes(10_000)) for _ in range(1_000)]
        await bus.settle(100)
        assert exchange.WINDOW_BYTES / 2 < sum(under_way) < 2 * exchange.WINDOW_BYTES
        dropped = bus.nodes[0].measures.messages_dropped
        assert 850 < dropped < 950
        assert sum(future.done() for future in waiting) == dropped


async def test_a_slow_subscriber_is_cut_off_and_does_not_disturb_others() -> None:
    async with Bus("ab", Limits(subscriber_unread_bytes_max=100_000)) as bus:
        slow, prompt = (Client(bus.nodes[1], b"news", patterns=[b"x"]) for _ in range(2))
        slow.slow = True
        for _ in range(30):
            await publish(bus.nodes[0], b"news", bytes(10_000))
        assert slow.subscriber.failure is not None
        assert slow.subscriber.failure.reason == "SUBSCRIBER_TOO_SLOW"
        assert not slow.subscriber.take(1) and not slow.subscriber.count
        assert len(prompt.received) == 30
        assert bus.nodes[1].measures.subscribers_cut_off == 1
        assert await publish(bus.nodes[0], b"news", b"") == [1]
        with pytest.raises(RequestError) as refused:
            slow.subscriber.subscribe(b"again")
        assert refused.value.reason == "SUBSCRIBER_TOO_SLOW"
        slow.subscriber.close()


async def test_a_subscriber_with_a_defect_does_not_disturb_others() -> None:
    async with Bus("a") as bus:
        broken = bus.nodes[0].open_subscriber(lambda: 1 / 0)  # type: ignore[arg-type,return-value]  # it fails
        broken.subscribe(b"news")
        client = Client(bus.nodes[0], b"news")
        assert await publish(bus.nodes[0], b"news", b"1") == [2]
        assert await publish(bus.nodes[0], b"news", b"2") == [1]
        assert len(client.received) == 2


async def test_one_large_message_is_not_too_much() -> None:
    async with Bus("a", Limits(subscriber_unread_bytes_max=100_000)) as bus:
        client = Client(bus.nodes[0], b"news")
        await publish(bus.nodes[0], b"news", bytes(1_000_000))
        assert len(client.received) == 1


async def test_limits() -> None:
    limits = Limits(
        request_size_bytes_max=1_000,
        channel_size_bytes_max=10,
        subscriptions_per_client_max=2,
        subscriptions_max=3,
        published_size_bytes_max=2_000,
    )
    async with Bus("a", limits) as bus:
        (node,) = bus.nodes
        for channel, payload, reason in (
            (b"x" * 11, b"", "INVALID_ARGUMENT"),
            (b"x", b"x" * 1_000, "LIMIT_EXCEEDED"),
        ):
            with pytest.raises(RequestError) as refused:
                node.publish(channel, payload)
            assert refused.value.reason == reason
        first, second = Client(node, b"a", b"b"), Client(node, b"a")
        for client, name in ((first, b"c"), (second, b"c"), (second, b"x" * 11)):
            with pytest.raises(RequestError):
                client.subscriber.subscribe(name, pattern=True)
        first.subscriber.unsubscribe(b"a")
        second.subscriber.subscribe(b"c")
        waiting = [node.publish(b"a", bytes(900)) for _ in range(3)]
        with pytest.raises(RequestError) as refused:
            node.publish(b"a", b"")
        assert refused.value.reason == "TOO_MANY_MESSAGES"
        assert await asyncio.gather(*waiting) == [1, 1, 1]
        assert await publish(node, b"a", b"") == [1]


@pytest.mark.ci
async def test_other_work_has_its_turn_while_many_get_a_message() -> None:
    async with Bus("a") as bus:
        turns = 0

        def notify() -> None:
            turned.append(turns)

        turned: list[int] = []
        for _ in range(5_000):
            bus.nodes[0].open_subscriber(notify).subscribe(b"news")
        waiting = bus.nodes[0].publish(b"news", b"")
        while not waiting.done():
            await asyncio.sleep(0)
            turns += 1
        assert len(turned) == 5_000
        assert max(Counter(turned).values()) <= 400


async def test_what_the_members_report() -> None:
    async with Bus() as bus:
        Client(bus.nodes[0], b"a", b"b", patterns=[b"x*"])
        Client(bus.nodes[1], b"a", patterns=[b"x*", b"y*"])
        await publish(bus.nodes[2], b"silent", *[b""] * 100)

        def summed(reports: Sequence[ChannelReport]) -> tuple[dict[bytes, int], dict[bytes, int]]:
            channels, patterns = Counter[bytes](), Counter[bytes]()
            for report in reports:
                channels.update({each.name: each.subscribers for each in report.channels})
                patterns.update(dict(report.patterns))
            return dict(channels), dict(patterns)

        for node in bus.nodes:
            found = await node.channels(ChannelQuestion(), 1)
            assert summed([*found.values()]) == (
                {b"a": 2, b"b": 1, b"silent": 0},
                {b"x*": 2, b"y*": 1},
            )
            (silent,) = found[3].channels
            assert 9 < silent.rate <= 10
            named = await node.channels(ChannelQuestion(names=(b"b", b"none", b"b")), 1)
            assert summed([*named.values()]) == ({b"b": 1}, {})
            used = await node.channels(ChannelQuestion(pattern=b"[as]*", used=True), 1)
            assert summed([*used.values()])[0] == {b"a": 2}


async def test_a_pattern_that_is_too_long() -> None:
    async with Bus("a") as bus:
        with pytest.raises(RequestError):
            await bus.nodes[0].channels(ChannelQuestion(pattern=b"*a" * 1_000), 1)


async def test_invalid_messages_of_members_do_no_harm() -> None:
    async with Bus() as bus:
        node = bus.nodes[0]
        client = Client(node, b"news")
        node.message_received(2, encode_message(Delivered(99, (1, 2))))
        node.message_received(2, encode_message(ChannelReport(7, (), ())))
        node.message_received(2, b"\x93\xa1u\x01\x91\xc0")
        node.message_received(2, b"\x93\xa1u\x01\x91\x92\xc4\x01a\x91\x07")
        assert await publish(bus.nodes[1], b"news", b"1") == [1]
        assert len(client.received) == 1


async def test_slow_patterns_delay_only_those_who_publish_to_their_channels() -> None:
    async with Bus("a") as bus:
        node = bus.nodes[0]
        slow = Client(node, patterns=[b"a.*%04d" % n + b"[\x01-\xff]" * 200 for n in range(1000)])
        slow.subscriber.subscribe(b"a.*", pattern=True)
        other = Client(node, patterns=[b"b.*"])
        waiting = [node.publish(b"a.%d" % n, b"", user="a") for n in range(3)]
        assert await node.publish(b"b.x", b"1", user="b") == 1
        assert other.received and not slow.received
        assert await asyncio.gather(*waiting) == [1, 1, 1]
        assert [channel for channel, *_ in slow.received] == [b"a.0", b"a.1", b"a.2"]


async def test_a_new_pattern_gets_a_message_that_follows_one_under_way() -> None:
    async with Bus("a") as bus:
        node = bus.nodes[0]
        first = node.publish(b"news", b"1")
        client = Client(node, patterns=[b"n*"])
        await asyncio.gather(first, node.publish(b"news", b"2"))
        assert client.received[-1] == (b"news", b"2", b"n*")


async def test_rights_are_checked_in_steps_and_before_later_messages(work_clock) -> None:
    async with Bus("a") as bus:
        node, forbidden, checked = bus.nodes[0], set(), []

        def refuses(name: bytes, pattern: bool) -> RequestError | None:
            work_clock.spend(1)
            checked.append(name)
            return permission_denied("no") if name in forbidden else None

        first, many, last = (node.open_subscriber(lambda: None, refuses=refuses) for _ in "123")
        first.subscribe(b"first")
        last.subscribe(b"last")
        for number in range(10 * hub.STEPS_PER_TURN):
            many.subscribe(b"%d" % number)
        checked.clear()
        with work_clock.turns() as turns:
            forbidden.add(b"last")
            await node.propose(ChangeAccounts(AddRole("one"), SYSTEM), soon())
            to_last = node.publish(b"last", b"")
            while b"first" not in checked:
                await asyncio.sleep(0)
            assert not (first.closed or last.closed)
            # `first` has passed the checks that are under way.
            forbidden.add(b"first")
            await node.propose(ChangeAccounts(AddRole("two"), SYSTEM), soon())
            assert not last.closed
            assert await publish(node, b"first", b"") == [0]
            assert await to_last == 0
        assert max(turns) <= hub.STEPS_PER_TURN
        assert [each.closed for each in (first, many, last)] == [True, False, True]


async def test_a_change_of_one_user_has_only_its_subscriptions_checked() -> None:
    async with Bus("a") as bus:
        node, checked = bus.nodes[0], []
        for user in ("ann", "bob"):
            subscriber = node.open_subscriber(
                lambda: None, refuses=lambda name, _: checked.append(name), user=user
            )
            subscriber.subscribe(user.encode())
        for change, expected in (
            (AddUser("ann", ""), []),
            (GrantRole("ann", "root"), [b"ann"]),
            (AddRole("one"), [b"ann", b"bob"]),
        ):
            checked.clear()
            await node.propose(ChangeAccounts(change, SYSTEM), soon())
            await publish(node, b"news", b"")
            assert checked == expected


async def test_many_subscriptions_that_lose_their_right_end_in_steps(
    work_clock, monkeypatch
) -> None:
    work_clock.charge(monkeypatch, hub.ChannelHub, "leave", 1)
    async with Bus("a") as bus:
        node, refusal = bus.nodes[0], None
        subscribers = [
            node.open_subscriber(lambda: None, refuses=lambda *_: refusal) for _ in range(10)
        ]
        for subscriber in subscribers:
            for number in range(hub.STEPS_PER_TURN):
                subscriber.subscribe(b"%d" % number)
        refusal = permission_denied("no")
        with work_clock.turns() as turns:
            await node.propose(ChangeAccounts(AddRole("one"), SYSTEM), soon())
            assert await publish(node, b"0", b"") == [0]
        assert max(turns) == hub.STEPS_PER_TURN


async def test_a_subscriber_whose_check_has_a_defect_is_told_that_it_has_ended() -> None:
    async with Bus("a") as bus:
        node, answers, told = bus.nodes[0], [None], []
        broken = node.open_subscriber(
            lambda: told.append(broken.failure.status), refuses=lambda *_: answers.pop()
        )
        broken.subscribe(b"news")
        await node.propose(ChangeAccounts(AddRole("one"), SYSTEM), soon())
        assert await publish(node, b"news", b"") == [0]
        assert told == [Status.INTERNAL]


async def test_a_burst_cuts_off_only_who_reads_nothing_and_that_client_can_return() -> None:
    async with Bus("a") as bus:
        (node,) = bus.nodes
        stuck, prompt = Client(node, b"news"), Client(node, b"news")
        stuck.slow = True
        await publish(node, b"news", *[bytes(node.limits.subscriber_unread_bytes_max // 100)] * 300)
        assert stuck.subscriber.failure and len(prompt.received) == 300
        Client(node, b"news")
        assert await publish(node, b"news", b"") == [2]


async def test_a_member_reports_the_version_without_which_0_8_0_sends_it_no_messages() -> None:
    async with Bus() as bus:
        reply = msgspec.msgpack.decode(encode_message(bus.nodes[0]._health.polls.own()))
        assert reply[5] >= 3
