"""TLS and logins: the calls of a user with many rights, the access file, and single sign-on."""

import asyncio
import base64
import json
from pathlib import Path

import coordinator_client as api
from benchmarks.operations.checks import done, has, sized
from benchmarks.operations.world import API, World
from coordinator_client import aio
from tests.support.oidc_provider import Provider

PASSWORD = "a long password"


def run(w: World, n: int) -> None:
    root = w.connect(tls=w.tls("root"))
    address, authority = w.job.addresses["client"], api.Tls(w.job.certificates["root"][0])
    admin = w.enter_async(lambda: aio.connect(address, tls=w.tls("root")))
    root.add_role("team")

    async def add(i: int) -> None:
        await admin.add_user(f"u{i}")
        await admin.add_role(f"r{i}")
        await admin.grant_role(f"u{i}", f"r{i}")
        await admin.grant_permission("team", "read-write", f"/team/{i}/", prefix=True)

    for batch in w.batches(n, 10):
        w.gather(map(add, batch))
    w.fill("/team/1/", n)
    root.add_user("ann", PASSWORD)
    root.grant_role("ann", "team")
    token = root.create_api_token("ann").secret
    ann, one = w.connect(tls=authority, token=token), "/team/1/first"
    ann.put(one, w.value)

    def grant() -> None:
        root.grant_permission("r0", "read", "/more/", prefix=True)
        root.revoke_permission("r0", "/more/", prefix=True)

    def add_and_delete() -> None:
        root.add_user("x")
        root.delete_user("x")

    def connect_and_get() -> object:
        with api.connect(address, tls=w.tls()) as client:
            return client.get(one)

    w.time("lib.get.certificate", lambda: w.lib.get(one), bool)
    w.time("lib.connect_and_get", connect_and_get, bool)
    w.time("lib.get", lambda: ann.get(one), bool)
    w.time("lib.put", lambda: ann.put("/team/2/x", w.value), done)
    w.time("lib.range", lambda: ann.range("/team/1/n", prefix=True).kvs, sized(n), n)
    w.time("lib.grant_and_revoke", grant, done)
    w.time("lib.get.after_grant", lambda: ann.get(one), bool, before=grant)
    w.time("lib.add_and_delete_user", add_and_delete, done)
    w.time("lib.users", root.users, lambda users: len(users) > n, n)
    w.time("lib.roles", root.roles, lambda roles: len(roles) > n, n)
    w.time("lib.explain", lambda: root.explain_access("ann", "read", one).allowed, bool)
    bearer, value = {"user": "", "Authorization": f"Bearer {token}"}, has(w.value[:10].decode())
    w.get("rest.get.certificate", f"{API}/keys{one}", value)
    for name, path, check, items in (
        ("rest.get", f"keys{one}", value, 1),
        (
            "rest.range",
            "range?prefix=/team/1/n&limit=1000",
            has('"key":"/team/1/n', min(n, 1_000)),
            min(n, 1_000),
        ),
        ("dashboard.me", "me", has('"ann"'), n),
        ("dashboard.children", "children?path=/team/1&limit=10", has('"name"', 10), 10),
        ("dashboard.overview", "overview/services", has("{"), 1),
    ):
        w.get(name, f"{API}/{path}", check, items, None, **bearer)
    basic = "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode()
    w.get("rest.get.password", f"{API}/keys{one}", value, user="", Authorization=basic)
    for path in ("users", "roles", "audit"):
        w.get(f"dashboard.{path}", f"{API}/{path}?limit=100", has("{"), min(n, 100), user="root")
    w.time(
        "coordctl.access_export",
        lambda: w.ctl("access", "export", user="root"),
        has("/team/", n),
        n,
    )
    if w.wants("coordctl.access_apply"):
        Path("access.yaml").write_bytes(w.ctl("access", "export", user="root"))
    w.time(
        "coordctl.access_apply",
        lambda: w.ctl("access", "apply", "access.yaml", user="root"),
        has("nothing to change"),
        n,
    )
    if w.wants("rest.sign_on.job", "lib.get.sign_on"):
        _sign_on(w, authority, one)


def _sign_on(w: World, authority: api.Tls, key: str) -> None:
    provider = w.enter_async(Provider)
    job = {"issuer": provider.issuer, "audience": "coordinator", "roles": ["team"]}
    jobs = {"deploy": job | {"claims": {"project_path": "shop/app"}}}
    Path("jobs.yaml").write_text(json.dumps({"sign_on": {"jobs": jobs}}))
    jwts: list[str] = []

    def sign() -> None:
        jwts.append(provider.jwt(project_path="shop/app", jti=w.next_mark()))

    def exchange() -> bytes:
        return w.http("POST", f"{API}/login/job", {"jwt": jwts.pop()}, user="")

    # The node fetches the provider's keys at the first login, for which the event loop must run.
    w.run(asyncio.to_thread(w.ctl, "access", "apply", "jobs.yaml", user="root"))
    sign()
    token = json.loads(w.run(asyncio.to_thread(exchange)))["token"]
    w.time("rest.sign_on.job", exchange, has('"token"'), before=sign)
    client = w.connect(tls=authority, token=token)
    w.time("lib.get.sign_on", lambda: client.get(key), bool)
