"""Records this version's data folder, backup, export and answers in a new folder, which the argument names."""

import asyncio
import json
import sys
import tarfile
import tempfile
import time
from functools import partial
from pathlib import Path

from kazoo.security import make_digest_acl

from coordinator_client import connect
from tests.old_data.node import PASSWORD, READER_TOKEN, ROOT_TOKEN, TIMEOUT_S, Node, running, unpack
from tests.old_data.questions import DRAINED_MACHINES, QUESTIONS, answers, imported
from tests.support.oidc_provider import Provider
from tests.support.waiting import wait_until

READER_RULES = (
    'key_prefix "snapshot/" { policy = "read" }\nkey_prefix "snapshot/lock" { policy = "deny" }'
)
HOST_RULES = 'node "db2" { policy = "write" }\nservice "db" { policy = "write" }'
FLAG = {
    "variants": {"on": True, "off": False},
    "defaultVariant": "off",
    "rollout": {"variant": "on", "percent": 10, "steps": [{"percent": 100, "after_s": 30_000_000}]},
}


def add_accounts(node: Node, scratch: Path) -> None:
    client = node.client
    client.add_role("shop")
    client.grant_permission("shop", "read-write", "/shop/", prefix=True)
    for user, role in (("root", "root"), ("ann", "shop")):
        client.add_user(user, PASSWORD)
        client.grant_role(user, role)
    client.enable_auth()
    (scratch / "token").write_text(ROOT_TOKEN)
    node.coordctl("token create root --secret-file", scratch / "token")
    node.coordctl("quota set prefix /shop/ --keys 7")
    node.coordctl("quota set user root --sessions 900")


def write_half(node: Node, half: str) -> None:
    """Writes what must be both in the snapshot and in the journal."""
    with node.zookeeper() as zk:
        zk.create(f"/{half}/empty", None, makepath=True)
        zk.create(f"/{half}/안녕", b"\x00\xff", acl=[make_digest_acl("ann", "secret", read=True)])
        items = [zk.create(f"/{half}/item-", b"x", sequence=True) for _ in range(3)]
        zk.delete(items[-1])
        zk.set(f"/{half}", b"changed")
    session = node.consul("PUT", "session/create", {"Name": "holder", "TTL": "24h"})["ID"]
    node.consul("PUT", f"kv/{half}/flags?flags=42", "value")
    node.consul("PUT", f"kv/{half}/lock?acquire={session}", "mine")
    place = {"Name": "order_service", "ID": half, "Address": "127.0.0.9", "Port": 80}
    node.consul("PUT", "agent/service/register", place | {"Tags": ["a=b c"], "Meta": {"k": "v"}})
    node.client.put("/config/orders/default.yaml", f"port: 80\nfrom: {half}")
    node.client.put(f"/bytes/{half}".encode() + b"\x00\xff", bytes(range(256)))
    node.client.topic("orders", keep=100).publish(half)
    node.coordctl(f"put /ttl/{half} x --ttl 80000")
    node.coordctl(f"del /ttl/{half}")
    node.coordctl(f"lock {half} --hold-at-least 80000 -- true")
    write_decisions(node, half)
    write_access(node, half)


def write_decisions(node: Node, half: str) -> None:
    """Writes a maintenance and a machine's drain whose instances are gone."""
    address = DRAINED_MACHINES[half]
    for name, line in (
        ("repaired", f"maintenance {half} repaired"),
        ("moved", f"machine drain {address}"),
    ):
        with node.client.register(half, address, 80, id=name):
            node.coordctl(f"{line} --note {half}")


def write_access(node: Node, half: str) -> None:
    """Writes a changed right, a changed password, a deleted user, and single sign-on."""
    client = node.client
    client.add_role(half)
    client.grant_permission(half, "read-write", f"/{half}/", prefix=True)
    node.coordctl(f"role revoke {half} write /{half}/ --prefix")
    for user in (half, f"{half}-gone"):
        client.add_user(user, "first")
    client.delete_user(f"{half}-gone")
    with connect(node.address, user=half, password="first", timeout_s=TIMEOUT_S) as own:
        own.change_password(half, PASSWORD, old_password="first")
    client.grant_role(half, half)
    asyncio.run(write_sign_on(node, half))


async def write_sign_on(node: Node, half: str) -> None:
    """Configures single sign-on, and logs a job in. Only a login makes a node call the provider."""
    async with Provider() as provider:
        job = {"issuer": provider.issuer, "audience": "coordinator", "claims": {"project": half}}
        people = {"issuer": provider.issuer, "client_id": "c", "groups": {"team": [half]}}
        jobs = node.client.get_sign_on().get("jobs", {}) | {half: job | {"roles": [half]}}
        node.client.set_sign_on({"people": people, "jobs": jobs})
        body = {"jwt": provider.jwt(project=half)}
        assert (await asyncio.to_thread(node.http, "POST", "/api/v1/login/job", body))["token"]


def write_consul_objects(node: Node) -> None:
    put = partial(node.consul, "PUT")
    policy = put("acl/policy", {"Name": "reader", "Rules": READER_RULES})
    put("acl/policy", {"Name": "host", "Rules": HOST_RULES})
    put("acl/role", {"Name": "readers", "Policies": [{"Name": "reader"}]})
    reader = put("acl/token", {"SecretID": READER_TOKEN, "Roles": [{"Name": "readers"}]})
    node.consul("POST", "query", {"Name": "orders", "Service": {"Service": "order_service"}})
    host = put("acl/token", {"Policies": [{"Name": "host"}]})
    for name, token in (("db1", ROOT_TOKEN), ("db2", host["SecretID"])):
        entry = {"Node": name, "Address": "127.0.0.8", "NodeMeta": {"rack": name}}
        put("catalog/register", entry | {"Service": {"Service": "db", "Port": 5432}}, token=token)
    node.consul("DELETE", f"acl/token/{host['AccessorID']}")
    rules = READER_RULES + '\nkey_prefix "journal/" { policy = "read" }'
    put(f"acl/policy/{policy['ID']}", {"Name": "reader", "Rules": rules})
    edited = {"Description": "reads both", "Policies": [{"Name": "reader"}]}
    put(f"acl/token/{reader['AccessorID']}", edited)


def write_features(node: Node, scratch: Path) -> None:
    client = node.client
    client.put("/config/orders/prod.properties", "url=http://shop:${port}/")
    client.put(
        "/system/schemas/config/orders/default.yaml",
        '{"properties": {"port": {"type": "integer"}}}',
    )
    client.put_flag("snow", FLAG)
    for line in ("flag put rain", "flag rollout rain 40", "flag off rain"):
        node.coordctl(line)
    client.put_flag("hail", FLAG)
    node.coordctl("flag disable hail")
    (scratch / "settings").mkdir()
    (scratch / "settings/billing.yaml").write_text("currency: EUR")
    node.coordctl("config push --message first", scratch / "settings")
    node.coordctl("config set billing currency=USD")
    hook = node.http(
        "POST", "/api/v1/webhooks", {"url": f"http://{node.address}/", "prefix": "/unused/"}
    )
    node.http("PATCH", f"/api/v1/webhooks/{hook['id']}", {"paused": True})
    client.put("/system/registries/pay", '{"layout": "address", "prefix": "pay.rpc/"}')
    client.put("pay.rpc/1", "127.0.0.6:8080")
    node.coordctl(
        "register reports --address 127.0.0.1 --port 80 --register-first -- false", code=1
    )
    wait_until(lambda: client.get("/system/dead/services/reports"), 60)
    client.log_out(client.issue_token("root", PASSWORD).token)
    client.compact(client.put("/shop/price", "10").revision)
    node.http("PUT", "/api/v1/keys/shop/price", "12", user="ann")


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    return member.replace(uid=0, gid=0, uname="root", gname="root", deep=False)


def record(recording: Path, scratch: Path) -> None:
    recording.mkdir()
    with running(scratch / "n1", time.time(), login=False) as node:
        add_accounts(node, scratch)
    with running(scratch / "n1", time.time()) as node:
        write_half(node, "snapshot")
        for number in range(4):
            node.client.put(f"/large/{number}", "x" * 400_000)
        wait_until(lambda: list((scratch / "n1").glob("snapshot-*")), 60)
        write_half(node, "journal")
        write_consul_objects(node)
        write_features(node, scratch)
        node.coordctl("export /zk/journal/", recording / "export.jsonl")
    with tarfile.open(recording / "folder.tar.gz", "w:gz") as archive:
        archive.add(scratch / "n1", "n1", filter=without_owner)
    time_s = int(time.time())
    with running(unpack(recording, scratch / "copy"), time_s) as node:
        node.client.save_snapshot(recording / "backup.snapshot")
        expected = {
            "time_s": time_s,
            "login": True,
            # Only the first build's recording has a key with such an old version.
            "answers": answers(node, QUESTIONS.keys() - {"value_at_revision_100"}),
            "imported": imported(node, recording / "export.jsonl"),
        }
    write_expected(recording, expected)


def write_expected(recording: Path, expected: dict) -> None:
    text = json.dumps(expected, indent=1, ensure_ascii=False)
    (recording / "expected.json").write_text(f"{text}\n", encoding="utf-8")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        record(Path(sys.argv[1]), Path(name))
