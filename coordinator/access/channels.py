"""Access control for pub/sub channels: a channel needs the same rights as the key `/channels/<name>`.

A user may publish to the channel `news` with the right to write the key `/channels/news`, and subscribe to it with the
right to read that key. Subscribing to a pattern needs the right to read the whole prefix with which all matching names
begin. So roles need no separate kind of permission for channels. The keys don't have to exist.
"""

from collections.abc import Mapping

import msgspec

from coordinator.node.channels.patterns import literal_start
from coordinator.node.messages import ChannelQuestion, ChannelReport
from coordinator.state.accounts import Need, Rights
from coordinator.state.model import Access
from coordinator.state.view import prefix_end, with_prefix

ROOT = b"/channels/"


def need_of(access: Access, channel: bytes) -> Need:
    """Returns the key permission that is needed to publish (WRITE) or subscribe (READ) to a channel."""
    key = ROOT + channel
    return Need(access, key, key + b"\0")


def need_of_pattern(pattern: bytes) -> Need:
    """Returns the key permission that is needed to subscribe to a channel pattern."""
    start = ROOT + literal_start(pattern)
    return Need(Access.READ, start, prefix_end(start))


def hidden_from(rights: Rights, question: ChannelQuestion) -> Need | None:
    """Returns the missing right if a question names a channel, or the start of names, that the user may not read."""
    if question.pattern and (need := need_of_pattern(question.pattern)).low != ROOT:
        return None if rights.within(Access.READ, with_prefix(need.low)) else need
    needs = (need_of(Access.READ, name) for name in question.names or ())
    return next((need for need in needs if not rights.allow(need)), None)


def visible(rights: Rights, reports: Mapping[int, ChannelReport]) -> dict[int, ChannelReport]:
    """Filters each member's report of active channels and patterns, keeping only those that the user may read."""
    if rights.root:
        return dict(reports)
    return {
        member: msgspec.structs.replace(
            report,
            channels=tuple(
                each for each in report.channels if rights.allow(need_of(Access.READ, each.name))
            ),
            patterns=tuple(
                each for each in report.patterns if rights.allow(need_of_pattern(each[0]))
            ),
        )
        for member, report in reports.items()
    }
