"""Input up to each documented limit is accepted, and the error for exceeding a limit names the user's input."""

import pytest

from coordinator.settings.core import Limits
from coordinator_client import InvalidArgument, LimitExceeded, TtlCheck, connect
from tests.cluster.push.harness import WAIT_S, Scene, connect_redis, run

pytestmark = pytest.mark.full

SETTINGS = {"COORDINATOR_WEBHOOK_NETWORKS": "127.0.0.0/8"}
LIMITS = Limits()
TTLS_S, BAD_TTLS_S = (0.5, 80_000, 86_400), (0.4, 86_400.5)


def enter(block) -> None:
    with block:
        pass


def test_ttls_of_the_library(scene: Scene) -> None:
    client = scene.client

    def write(ttl_s: float) -> None:
        with connect(scene.cluster.endpoints, tls=scene.tls, request_ttl_s=ttl_s) as other:
            other.put("/a")

    def report(ttl_s: float) -> None:
        with client.register("web", "127.0.0.1", 80, checks={"a": TtlCheck(ttl_s=ttl_s)}) as own:
            own.report("a")

    for name, use in (
        ("keep_s", lambda s: client.topic("a", keep_s=s).publish("")),
        ("ttl_s", lambda s: client.put("/a", ttl_s=s)),
        ("ttl_s", lambda s: enter(client.session(ttl_s=s, disconnect_grace_s=s))),
        ("ttl_s", lambda s: enter(client.lock("a", ttl_s=s))),
        ("ttl_s", lambda s: enter(client.register("web", "127.0.0.1", 80, ttl_s=s))),
        ("request_ttl_s", write),
        ("ttl_s", report),
    ):
        for ttl_s in TTLS_S:
            use(ttl_s)
        for ttl_s in BAD_TTLS_S:
            with pytest.raises(InvalidArgument, match=f"^{name} .*86400"):
                use(ttl_s)
    with pytest.raises(InvalidArgument, match=r"^disconnect_grace_s .* ttl_s"):
        enter(client.session(ttl_s=1, disconnect_grace_s=2))


def test_ttls_of_coordctl(scene: Scene) -> None:
    for option, command in (
        ("--ttl", "put /a b {}"),
        ("--ttl", "session open {}"),
        ("--ttl", "lock a {} -- true"),
        ("--hold-at-least", "lock a{1} {0} -- true"),
    ):
        for ttl_s in (*TTLS_S[1:], *BAD_TTLS_S):
            result = run(scene, command.format(f"{option} {ttl_s}", ttl_s))
            assert (result.exit_code == 0) == (ttl_s in TTLS_S), result.output
            assert ttl_s in TTLS_S or f"{option} must be from 0.5 to 86400" in result.output


def test_ttls_over_http(scene: Scene) -> None:
    http, instance = scene.http(), {"address": "127.0.0.1", "port": 80}
    for method, path, fields in (
        ("POST", "sessions", {}),
        ("PUT", "services/web/a{}", instance),
        ("POST", "services/web/b{}/hold", instance),
    ):
        for ttl_s in (*TTLS_S, *BAD_TTLS_S):
            with http.stream(method, path.format(ttl_s), json=fields | {"ttl_s": ttl_s}) as reply:
                assert reply.is_success == (ttl_s in TTLS_S)
                assert reply.is_success or b"ttl_s" in reply.read()


def test_topics_and_queues(scene: Scene) -> None:
    client, name = scene.client, "n" * 128
    value = bytes(LIMITS.request_size_bytes_max - 256)  # The request also contains the key.
    topic, queue = client.topic(name, keep=1, keep_s=86_400), client.priority_queue(name)
    last = [topic.publish(value) for _ in range(2)][-1]
    with topic.read(after=0) as reader:
        assert reader.next(WAIT_S).id == last.id
    items = [queue.put(value, priority) for priority in (999_999, 0)]
    assert queue.take(0) == items[1]
    with client.session() as session, queue.claim(session, 0) as claim:
        assert claim.item == items[0]
    for priority in (-1, 1_000_000):
        with pytest.raises(InvalidArgument, match=r"^priority .* 0 and 999999"):
            queue.put("", priority)
    for kind in ("topic", "queue"):
        with pytest.raises(InvalidArgument, match=f"^{kind} name"):
            getattr(client, kind)(name + "n")


def test_channels(scene: Scene) -> None:
    client, name = scene.client, "n" * LIMITS.channel_size_bytes_max
    value = bytes(LIMITS.request_size_bytes_max - len(name))
    others = map(str, range(LIMITS.subscriptions_per_client_max - 2))
    http, url = scene.http(), f"channels/{name}"
    with (
        client.subscribe(name, *others, patterns=[name]) as messages,
        connect_redis(scene) as redis,
    ):
        for publish in (lambda: redis.publish(name, value), lambda: http.post(url, content=value)):
            publish()
            assert [len(messages.next(WAIT_S).value) for _ in range(2)] == [len(value)] * 2
    with pytest.raises(InvalidArgument, match="channel"):
        client.publish(name + "n", "")


def test_webhooks(scene: Scene) -> None:
    client, key = scene.client, "k" * LIMITS.key_size_bytes_max
    url = f"http://{scene.cluster.nodes[0].http}/".ljust(2048, "u")
    for name, arguments in (
        ("url", {"url": url + "u"}),
        ("key", {"key": key + "k"}),
        ("start_revision", {"start_revision": 10**9}),
    ):
        with pytest.raises((InvalidArgument, LimitExceeded), match=name):
            client.create_webhook(**{"url": url} | arguments)
    assert "--from" in run(scene, f"webhook add {url} --prefix /a --from {10**9}").output
    for number in range(100):
        client.create_webhook(url, **{"key" if number % 2 else "prefix": key})
    assert len(client.webhooks()) == 100
    with pytest.raises(LimitExceeded, match="webhooks_max"):
        client.create_webhook(url, key=key)
