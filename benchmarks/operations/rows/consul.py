"""The catalog, health and DNS of Consul, with the same requests to Consul and to Coordinator."""

from benchmarks.operations.checks import done, every, has
from benchmarks.operations.rows.consul_kv import blocking, call
from benchmarks.operations.rows.services import (
    DNS_A,
    DNS_SRV,
    address_of,
    metadata,
    small_service,
    small_services,
)
from benchmarks.operations.world import HOST, World

PER_HOST = 10


def run(w: World, n: int) -> None:
    def register(service: str, number: int, **more: str) -> bytes:
        id, host = f"{service}-{number}", number // PER_HOST
        instance = {"ID": id, "Service": service, "Address": address_of(number), "Port": 8000}
        return call(
            w,
            "PUT",
            "catalog/register",
            {
                "Node": f"host{host}",
                "Address": address_of(host),
                "Service": instance | {"Tags": ["a", "b"], "Meta": metadata(w, **more)},
                "Check": {
                    "CheckID": f"c-{id}",
                    "Name": "alive",
                    "Status": "passing",
                    "ServiceID": id,
                },
            },
        )

    def change() -> bytes:
        return register("web", 0, change=w.next_mark())

    def enrol() -> bytes:
        own = {"ID": "own", "Name": "own", "Port": 80, "Address": HOST, "Check": {"TTL": "600s"}}
        return call(w, "PUT", "agent/service/register", own | {"Meta": {"change": w.next_mark()}})

    for i in range(n):
        register("web", i)
        register(small_service(w, i), i)
    w.time("catalog.register", change, has("true"))
    change()
    count, hosts, few = small_services(w, n), -(-n // PER_HOST), min(n, w.job.shape.service_size)
    fresh = has(lambda: w.mark)
    web = every(has('Port":8000', n), fresh)
    for name, path, check, items in (
        ("catalog.services", "catalog/services", has('"small', count), count),
        ("catalog.service", "catalog/service/web", web, n),
        ("catalog.nodes", "catalog/nodes", has('"Node":"host', hosts), hosts),
        ("catalog.node", "catalog/node/host0", fresh, 2 * PER_HOST),
        ("health.service", "health/service/web?passing", web, n),
        ("health.small_service", "health/service/small0?passing", has('Port":8000', few), few),
        ("health.filter", "health/service/web?filter=Service.Meta.version==%221.2.3%22", web, n),
        ("health.state", "health/state/any", has('"alive"', 2 * n), 2 * n),
        ("health.critical", "health/state/critical", has('"alive"', 0), 1),
    ):
        w.get(name, f"/v1/{path}", check, items, at="consul")
        w.get(f"{name}.after_change", f"/v1/{path}", check, items, change, at="consul")
    w.time("dns.A", w.dns("web.service.consul", DNS_A), bool)
    w.time("dns.SRV.after_change", w.dns("web.service.consul", DNS_SRV), bool, before=change)
    w.wake(
        "wake.health_queries",
        n // 5,
        lambda: blocking(w, "health/service/small0?passing"),
        lambda: register("small0", 0, change=w.next_mark()),
        fresh,
        at="consul",
    )
    enrol()
    w.time("agent.register", enrol, done)
    w.time("agent.check_pass", lambda: call(w, "PUT", "agent/check/pass/service:own"), done)
    w.get("agent.services", "/v1/agent/services", fresh, at="consul")
