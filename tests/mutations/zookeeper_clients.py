"""Mutations of the ZooKeeper gateway: order, sessions, watches and access."""

from tests.mutations.mutation import Mutation


def of(name: str, module: str, old: str, new: str, test: str = "") -> Mutation:
    """A mutation of `coordinator/gateways/zookeeper/<module>.py`."""
    file = f"coordinator/gateways/zookeeper/{module}.py"
    return Mutation(name, file, old, new, f"tests/unit/gateways/zookeeper/test_{test or module}.py")


MUTATIONS = [
    of(
        "a-zookeeper-client-does-not-go-on-without-its-watches",
        "connection",
        "request.refused_op if isinstance(request, _Refused) else request.op",
        "request.op",
        "watches",
    ),
    of("a-jaas-property-is-no-password", "jaas", "if _PROPERTY.search(value):", "if False:"),
    of(
        "a-zookeeper-read-does-not-see-the-next-write",
        "connection",
        "partial(self._read_early, self._unmade[-1]) if self._unmade else None",
        "None",
    ),
    of(
        "a-zookeeper-event-follows-the-reply-that-set-its-watch",
        "connection",
        "        elif self._early:\n",
        "        elif False:\n",
    ),
    of(
        "events-wait-for-a-long-listing-of-children",
        "connection",
        "                    self._keep(turn, reply, self.zxid)\n        elif",
        "        elif",
    ),
    of(
        "sasl-tries-passwords-at-the-rate-of-logins",
        "identities",
        "await logins.login_with(user, lambda _: bool(last))",
        "pass",
    ),
    of(
        "a-zookeeper-ping-waits-for-the-leader",
        "connection",
        "if op == Op.PING and self._ping_waits():",
        "if False:",
        "sessions",
    ),
    of(
        "zookeeper-strangers-are-refused",
        "connection",
        "if not known and op not in _FOR_ANONYMOUS:",
        "if False:",
        "identities",
    ),
    of(
        "a-zookeeper-session-needs-its-password",
        "sessions",
        "not hmac.compare_digest(stored.encode(), _hash(password).encode())",
        "False",
    ),
    of(
        "a-zookeeper-client-is-disconnected-before-its-session-can-expire",
        "sessions",
        'return "no_leader"',
        'return ""',
    ),
    of(
        "persistent-zookeeper-watches-get-what-they-missed",
        "watches",
        "            await self._replay(client, request.zxid, exact, roots)\n",
        "",
    ),
    of(
        "zookeeper-events-need-the-right-to-read",
        "watches",
        "if (public and client.unrestricted) or self._may_see(client, event):",
        "if public or self._may_see(client, event):",
        "identities",
    ),
]
