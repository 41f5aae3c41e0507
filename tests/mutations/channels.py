"""Mutations of channels: the order of messages, their limits, and the priority of Raft's traffic."""

from tests.mutations.mutation import Mutation

HUB = "tests/unit/node/channels/test_hub.py"
REDIS = "tests/unit/gateways/redis/test_gateway.py"


def of_channels(name: str, module: str, old: str, new: str, test: str = HUB) -> Mutation:
    """A mutation of `coordinator/node/channels/<module>.py`."""
    return Mutation(name, f"coordinator/node/channels/{module}.py", old, new, test)


MUTATIONS = [
    Mutation(
        "members-report-the-version-of-their-messages",
        "coordinator/node/health/polls.py",
        "            MESSAGES_VERSION,\n",
        "            1,\n",
        HUB,
    ),
    Mutation(
        "only-root-lists-and-kills-redis-clients",
        "coordinator/gateways/redis/commands.py",
        "if command.root and not client.node.rights.root:",
        "if False:",
        REDIS,
    ),
    of_channels(
        "few-messages-of-channels-are-under-way-to-a-member",
        "exchange",
        "while link.queue and link.sent_bytes < WINDOW_BYTES:",
        "while link.queue:",
    ),
    of_channels(
        "publishers-do-not-wait-for-a-silent-member",
        "exchange",
        "            if not link.late:\n                publication.expect(link.member)\n",
        "            publication.expect(link.member)\n",
    ),
    of_channels(
        "other-work-has-its-turn-between-subscribers",
        "hub",
        "            if left <= 0:\n",
        "            if False:\n",
    ),
    of_channels(
        "a-slow-subscriber-is-cut-off",
        "hub",
        "                self._cut_off(subscriber)\n                continue\n",
        "                continue\n",
    ),
    of_channels(
        "a-change-of-the-patterns-is-noticed-during-a-search",
        "patterns",
        "found = matched[name] = tuple(texts)",
        "found = self._matched[name] = tuple(texts)",
        "tests/unit/node/channels/test_patterns.py",
    ),
    Mutation(
        "a-subscriber-that-loses-its-right-is-cut-off",
        "coordinator/node/member.py",
        "            self._channels.accounts_changed(concerned.rights)\n",
        "",
        "tests/unit/access/test_channels.py",
    ),
    of_channels(
        "no-message-passes-a-change-of-rights",
        "hub",
        "yield from self._check_rights()",
        "yield from () if entries else self._check_rights()",
    ),
    Mutation(
        "a-page-can-not-publish-over-redis",
        "coordinator/gateways/redis/commands.py",
        'frozenset({b"post", b"host:"})',
        "frozenset()",
        REDIS,
    ),
    Mutation(
        "subscriptions-change-between-the-messages-of-a-redis-client",
        "coordinator/gateways/redis/connection.py",
        "if self._replies and request and request[0].lower() in WAITING:",
        "if False:",
        REDIS,
    ),
]
