"""Publish and subscribe through the library and the HTTP API."""

from benchmarks.operations.checks import done, each, has, sized
from benchmarks.operations.world import API, TIMEOUT_S, World


def run(w: World, n: int) -> None:
    lib, many = w.lib, 10 * n
    w.both("publish.nobody", lambda c: c.publish("nobody", w.value), done)
    w.time("rest.publish", lambda: w.http("POST", f"{API}/channels/nobody", w.value), done)
    subscriptions = [w.enter_context(lib.subscribe("news")) for _ in range(n)]

    def delivered() -> object:
        lib.publish("news", w.value)
        return [subscription.next(timeout_s=TIMEOUT_S) for subscription in subscriptions]

    w.time("lib.publish.delivered", delivered, each(n, lambda message: message.value == w.value), n)
    patterns = [f"p{i}.*" for i in range(many)]
    w.enter_context(lib.subscribe(*(f"c{i}" for i in range(many)), patterns=patterns))
    w.time("lib.publish.beside_patterns", lambda: lib.publish(f"other{w.serial()}", w.value), done)
    w.time("lib.channels", lambda: lib.channels("c*"), sized(many), many)
    w.get("dashboard.channels", f"{API}/channels?pattern=c*", has('"c0"'), many)
