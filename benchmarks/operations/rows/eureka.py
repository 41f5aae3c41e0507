"""Eureka's API, with the same requests to Eureka and to Coordinator."""

from benchmarks.operations.checks import done, every, has
from benchmarks.operations.rows.services import address_of, metadata, small_service
from benchmarks.operations.world import World
from tests.eureka.api import registration

JSON = {"Accept": "application/json"}
GZIP = JSON | {"Accept_Encoding": "gzip"}


def run(w: World, n: int) -> None:
    def register(app: str, number: int, **more: str) -> bytes:
        body = registration(
            app,
            f"{app}-{number}",
            ipAddr=address_of(number),
            metadata=metadata(w, **more),
            leaseInfo={"durationInSecs": 3_600},
            lastDirtyTimestamp=w.serial(),
        )
        return w.http("POST", f"/eureka/apps/{app}", body)

    def change() -> bytes:
        return register("WEB", 0, change=w.next_mark())

    for i in range(n):
        register("WEB", i)
        register(small_service(w, i).upper(), i)
    change()
    fresh = has(lambda: w.mark)
    for name, path, items, headers in (
        ("apps", "apps", 2 * n, JSON),
        ("apps.xml", "apps", 2 * n, {"Accept": "application/xml"}),
        ("apps.gzip", "apps", 2 * n, GZIP),
        ("app", "apps/WEB", n, JSON),
        ("delta", "apps/delta", 2 * n, GZIP),
    ):
        check = fresh if name == "delta" else every(has("shop", items), fresh)
        w.get(name, f"/eureka/{path}", check, items, None, **headers)
        w.get(f"{name}.after_change", f"/eureka/{path}", check, items, change, **headers)
    w.time("register", change, done)
    w.time("renew", lambda: w.http("PUT", "/eureka/apps/WEB/WEB-1"), done)
