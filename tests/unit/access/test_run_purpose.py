"""A program with `--run` changes neither a setting nor a flag, in any interface that reaches their keys."""

import asyncio
import base64

import grpc
import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from coordctl.commands import root
from coordinator.gateways.etcd.pb import kv_pb2 as etcd
from coordinator.state import commands
from coordinator_client.pb import kv_pb2
from coordinator_common.purposes import APP, READ, READ_WRITE, RUN, WRITE, Keys, grant_for
from tests.unit.access.teams import HASH, sharing

SETTING, FLAG, SERVICE = "/config/shop/default.yaml", "/flags/shop.sale", "/services/shop/settings"
GATED = {
    "variants": {"on": True, "off": False},
    "defaultVariant": "off",
    "rollout": {"variant": "on", "percent": 1, "gates": [{"metric": "errors", "max": 0.05}]},
}
PLAIN = b'{"variants": {"on": true}, "defaultVariant": "on"}'
"""This is valid both as a flag and as settings."""


def b64(content: bytes) -> str:
    return base64.b64encode(content).decode()


def writes():
    """Yields lines of `coordctl`, HTTP requests and gRPC calls."""
    yield from (
        "config set shop port=81",
        "config put shop FOLDER/shop.yaml",
        "config push FOLDER --overwrite",
        "config rollout shop FOLDER/shop.yaml --percent 50",
        "config rollback shop FIRST",
        "undo LAST",
        f"cp /shop/mine {SETTING} --overwrite",
        f"mv {SETTING} /shop/moved",
        *(f"flag {verb} shop.sale" for verb in ("on", "off", "disable", "delete")),
        "flag rollout shop.sale 50",
        "flag put shop.new",
        "flag put shop/new",
        "flag put shop",
        "proxies shop 192.0.2.1:80",
    )
    yield "POST", "/api/v1/flags/shop.sale/on", None
    yield "POST", "/api/v1/flags/shop.sale/off", None
    yield "POST", "/api/v1/flags/shop.sale/metrics", {"errors": 1}
    yield "PUT", "/api/v1/flags/shop.sale", PLAIN
    yield "DELETE", "/api/v1/flags/shop.sale", None
    for key in SETTING, FLAG:
        yield "PUT", f"/api/v1/keys{key}", PLAIN
        yield "DELETE", f"/api/v1/keys{key}", None
        yield "PUT", f"/v1/kv{key}", PLAIN
        yield "DELETE", f"/v1/kv{key}", None
        yield "PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": key[1:], "Value": b64(PLAIN)}}]
        yield "POST", "/v3/kv/put", {"key": b64(key.encode()), "value": b64(PLAIN)}
        yield "etcdserverpb.KV/Put", etcd.PutRequest(key=key.encode(), value=PLAIN)
        yield "etcdserverpb.KV/DeleteRange", etcd.DeleteRangeRequest(key=key.encode())
        yield "coordinator.v1.KV/Put", kv_pb2.PutRequest(key=key.encode(), value=PLAIN)


@pytest.mark.full
async def test_what_changes_a_setting_or_flag_for_the_owner_is_refused_to_the_program(tmp_path):
    (tmp_path / "shop.yaml").write_text("port: 82")

    async def coordctl(user, line, text=""):
        words = ["--endpoints", teams.endpoint, "--user", f"{user}:secret", "--timeout", "20"]
        run = CliRunner(catch_exceptions=False).invoke
        return await asyncio.to_thread(run, root, words + line.split(), text)

    async def attempt(user, write, first) -> bool:
        match write:
            case str():
                for word, value in {"FOLDER": tmp_path, "FIRST": first, "LAST": first + 1}.items():
                    write = write.replace(word, str(value))
                return (await coordctl(user, write)).exit_code == 0
            case method, request:
                try:
                    await teams.call(user, method, request)
                except grpc.aio.AioRpcError:
                    return False
                return True
        return (await teams.ask(user, *write)).status < 300

    def stored():
        keys = SETTING, f"{SETTING}+next", FLAG, SERVICE, "/flags/shop.new", "/flags/shop/new"
        return [teams.node.state.get(key.encode()) for key in (*keys, "/flags/shop")]

    faults = []
    with capture_logs():
        async with sharing() as teams:
            await teams.change(commands.AddUser("owner", HASH), commands.AddUser("program", HASH))
            file = "roles: {a: {app: shop}, r: {run: shop}}\nusers: {owner: a, program: r}"
            done = await coordctl("root", "access apply -", file)
            assert done.exit_code == 0, done.output
            await teams.put("program", "/shop/mine", PLAIN)
            for write in writes():
                for key in FLAG, f"{SETTING}+next":
                    await teams.ask("root", "DELETE", f"/v1/kv{key}")
                await teams.put("root", FLAG, GATED)
                if "flag on" in write or "/api/v1/flags/shop.sale/on" in write:
                    await teams.do("root", "POST", "/api/v1/flags/shop.sale/off")
                await teams.put("root", SETTING, {"port": 79})
                first = teams.node.state.revision
                await teams.put("root", SETTING, {"port": 80})
                before = stored()
                if await attempt("program", write, first) or stored() != before:
                    faults.append(("the program may", write))
                if not await attempt("owner", write, first) or stored() == before:
                    faults.append(("the owner may not", write))
    assert not faults, "\n".join(map(str, faults))


def test_run_is_app_without_writing_settings_and_flags():
    app, run = APP.grants("shop"), RUN.grants("shop")
    assert {keys.key: run.get(keys) for keys in app if run.get(keys) != app[keys]} == {
        SERVICE.encode(): None,
        **dict.fromkeys([b"/config/shop/", b"/flags/shop", b"/flags/shop.", b"/flags/shop/"], READ),
    }
    assert run.keys() <= app.keys() and run[Keys(b"/shop/", True)] == READ_WRITE


@pytest.mark.parametrize(
    "key",
    ["/system/config/programs/shop/a", "/system/config/faults/shop/a", "/flags-evaluated/shop.a"],
)
def test_a_refused_report_suggests_no_right_to_change_what_it_is_about(key):
    assert grant_for(WRITE, Keys(key.encode(), False)) == "--run shop"
