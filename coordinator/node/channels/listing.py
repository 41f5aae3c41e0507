"""Lists the publish/subscribe channels of the whole cluster, by adding up the reports of its members."""

from collections import Counter, defaultdict
from typing import NamedTuple

from coordinator.node.interface import Node
from coordinator.node.messages import ChannelQuestion, ChannelReport

REPORT_TIMEOUT_S = 0.25
"""How long `list_channels` waits for the reports of other members."""


class ChannelListing(NamedTuple):
    """The channels and patterns of the cluster, sorted by name."""

    channels: list[tuple[bytes, int, float]]
    """For each channel: its name, the number of its subscribers, and its messages per second."""
    patterns: list[tuple[bytes, int]]
    """For each pattern: its text, and the number of its subscribers."""
    members: list[tuple[str, ChannelReport]]
    """For each member that replied in time: its name, and its own report."""
    more: bool


async def list_channels(node: Node, pattern: bytes | None) -> ChannelListing:
    """Returns the channels that match `pattern`, or all channels if it is None. Raises RequestError."""
    reports = await node.channels(ChannelQuestion(pattern=pattern), REPORT_TIMEOUT_S)
    subscribers: Counter[bytes] = Counter()
    rates: defaultdict[bytes, float] = defaultdict(float)
    patterns: Counter[bytes] = Counter()
    for report in reports.values():
        for channel in report.channels:
            subscribers[channel.name] += channel.subscribers
            rates[channel.name] += channel.rate
        patterns.update(dict(report.patterns))
    return ChannelListing(
        [(name, count, rates[name]) for name, count in sorted(subscribers.items())],
        sorted(patterns.items()),
        [(m.peer.name, reports[m.peer.id]) for m in node.members() if m.peer.id in reports],
        any(report.more for report in reports.values()),
    )
