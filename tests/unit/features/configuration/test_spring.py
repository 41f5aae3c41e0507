"""The HTTP interface of Spring Cloud Config Server. tests/clients/test_spring.py compares it with a real one."""

import asyncio
import json
from typing import Any

import pytest
import yaml
from yarl import URL

from coordinator.access import tokens
from coordinator.features.configuration.spring import WITH_ORIGINS
from coordinator.state.commands import (
    AddRole,
    AddUser,
    EnableAuth,
    GrantPermission,
    GrantRole,
)
from coordinator.state.model import Access, Permission
from tests.unit.gateways.rest.conftest import Reply, Rest, change

DOCUMENTS = {
    "application/default.yaml": "port: 1\nhosts: [a, b]\nempty: []",
    "orders/default.yaml": "url: http://x:${port}/\nsmall: 1e3\nanswer: 'no'",
    "orders/prod.yaml": "port: 2\nhosts: [c]",
    "orders/prod@next.yaml": "port: 3",
    "orders/default/files/a/web.conf": "listen ${port};",
}


@pytest.fixture
async def spring(rest: Rest) -> Rest:
    for name, text in DOCUMENTS.items():
        await rest.store(f"/config/{name}", text.encode())
    return rest


async def ask(rest: Rest, path: str, **headers: str) -> Reply:
    url = URL(f"http://127.0.0.1:{rest.port}/spring{path}", encoded=True)
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    async with asyncio.timeout(10), rest.client.get(url, headers=named) as answer:
        return Reply(answer, await answer.read())


def listed(reply: Reply) -> dict[str, Any]:
    assert reply.status == 200
    return {each["name"]: each["source"] for each in reply.json["propertySources"]}


def sources(reply: Reply) -> dict[str, Any]:
    return {name: source for name, source in listed(reply).items() if source}


async def test_an_environment(spring: Rest) -> None:
    reply = await ask(spring, "/orders/prod")
    assert list(sources(reply)) == [
        "coordinator:orders-prod.yaml",
        "coordinator:orders.yaml",
        "coordinator:application.yaml",
    ]
    assert sources(reply)["coordinator:application.yaml"] == {
        "port": 1,
        "hosts[0]": "a",
        "hosts[1]": "b",
        "empty": "",
    }
    described = {name: reply.json[name] for name in ("name", "profiles", "label", "state")}
    assert described == {"name": "orders", "profiles": ["prod"], "label": None, "state": ""}
    assert reply.headers["Content-Type"].startswith("application/json")
    again = await ask(spring, "/orders/prod", If_None_Match=reply.headers["ETag"])
    assert (again.status, again.body) == (304, b"")


async def test_the_media_type_of_spring_programs(spring: Rest) -> None:
    reply = await ask(spring, "/orders/default", Accept=WITH_ORIGINS)
    assert reply.headers["Content-Type"] == WITH_ORIGINS
    port = sources(reply)["coordinator:application.yaml"]["port"]
    assert port == {"value": 1, "origin": "coordinator:application.yaml"}


@pytest.mark.parametrize("format", ["yml", "yaml", "json", "properties"])
async def test_merged_documents(spring: Rest, format: str) -> None:
    reply = await ask(spring, f"/orders-prod.{format}")
    kind = "application/json" if format == "json" else "text/plain"
    assert (reply.status, reply.headers["Content-Type"].split(";")[0]) == (200, kind)
    text = reply.body.decode()
    if format == "properties":
        assert {"port: 2", "hosts[0]: c", "url: http://x:2/", "small: 1000.0"} <= {
            *text.split("\n")
        }
        assert "hosts[1]" not in text
        return
    found = json.loads(text) if format == "json" else yaml.safe_load(text)
    assert found["hosts"] == ["c"] and found["url"] == "http://x:2/" and found["answer"] == "no"
    raw = await ask(spring, f"/next/orders-prod.{format}?resolvePlaceholders=false")
    assert b"3" in raw.body and b"${" not in raw.body


async def test_plain_files(spring: Rest) -> None:
    assert (await ask(spring, "/orders/prod/main/a/web.conf")).body == b"listen 2;"
    assert (await ask(spring, "/orders/prod/a/web.conf?useDefaultLabel")).body == b"listen 2;"
    raw = await ask(spring, "/orders/prod/main/a/web.conf", Accept="application/octet-stream")
    assert raw.body == b"listen ${port};"
    assert (await ask(spring, "/orders/prod/main/a/other.conf")).status == 404
    await spring.put("/keys/config/orders/prod/files/run.bat", b"a ${Port}\r\nb\rc\n")
    assert (await ask(spring, "/orders/prod/main/run.bat")).body == b"a 2\r\nb\rc\n"


@pytest.mark.parametrize("accept", ["application/json", WITH_ORIGINS])
async def test_the_names_of_sources_do_not_depend_on_what_exists(rest: Rest, accept: str) -> None:
    """A refresh replaces sources by name, and removes none."""
    names = list(listed(await ask(rest, "/orders/prod", Accept=accept)))
    parts = b"""
a: 1
---
b: 1
---
spring.config.activate.on-profile: prod
a: 2
---
spring.config.activate.on-cloud-platform: kubernetes
a: 3
"""
    for name, text in (("prod/a", b"1"), ("default.yml", parts), ("prod@next.yaml", parts)):
        await rest.store(f"/config/orders/{name}", text)
        assert list(listed(await ask(rest, "/orders/prod", Accept=accept))) == names
    assert list(listed(await ask(rest, "/orders/prod/next", Accept=accept))) == names


async def test_yaml_escapes_half_of_a_surrogate_pair(rest: Rest) -> None:
    await rest.store("/config/orders/default.json", rb'{"a": "x\ud800", "b\udc00": "1e3"}')
    reply = await ask(rest, "/orders-prod.yml")
    assert reply.body == b'a: "x\\uD800"\n"b\\uDC00": \'1e3\'\n'


async def test_conditions_groups_and_includes(rest: Rest) -> None:
    text = b"""
spring.profiles.group.prod: db
a: 1
---
spring.config.activate.onProfile: db
a: 2
b: 2
---
spring.config.activate.on-cloud-platform: kubernetes
a: 3
"""
    await rest.store("/config/orders/default.yaml", text)
    await rest.store("/config/orders/db.yaml", b"b: 4")
    assert list(sources(await ask(rest, "/orders/prod")).items()) == [
        ("coordinator:orders-db.yaml", {"b": 4}),
        ("coordinator:orders (parts for profiles)", {"a": 2}),
        ("coordinator:orders.yaml", {"spring.profiles.group.prod": "db", "a": 1}),
    ]
    assert (await ask(rest, "/orders-prod.json")).json["a"] == 2
    # Only a Spring program knows its platform.
    found = sources(await ask(rest, "/orders/prod", Accept=WITH_ORIGINS))
    values = found["coordinator:orders (parts for profiles on kubernetes)"]
    assert {name: each["value"] for name, each in values.items()} == {
        "a": 3,
        "spring.config.activate.on-cloud-platform": "kubernetes",
    }
    merged = await rest.get("/config/orders/merged?profile=prod&platform=kubernetes")
    assert (merged.json["settings"]["a"], merged.json["settings"]["b"]) == (3, 4)


async def test_both_answers_of_a_spring_program_fit_together(rest: Rest) -> None:
    text = b"spring.profiles.include: db\n---\nspring.config.activate.on-profile: '!prod'\na: 1"
    await rest.store("/config/orders/default.yaml", text)
    first = sources(await ask(rest, "/orders/default", Accept=WITH_ORIGINS))
    assert {name: list(source) for name, source in first.items()} == {
        "coordinator:orders (parts for default)": ["a", "spring.config.activate.on-profile"],
        "coordinator:orders.yaml": ["spring.profiles.include"],
    }
    assert sources(await ask(rest, "/orders/db,prod", Accept=WITH_ORIGINS)) == {}


async def test_the_program_decides_whether_numbered_keys_are_a_list(rest: Rest) -> None:
    text = b"codes[0]=a\ncodes[1]=b\n#---\ncodes[0]=c"
    await rest.store("/config/orders/default.properties", text)
    found = sources(await ask(rest, "/orders/prod", Accept=WITH_ORIGINS))
    assert [list(source) for source in found.values()] == [["codes[0]"], ["codes[1]"]]


async def test_a_label_exists_for_each_application_separately(spring: Rest) -> None:
    await spring.put("/keys/config/web/default.yaml", b"a: 1")
    await spring.put("/keys/config/application/default@next.yaml", b"a: 2")
    assert (await ask(spring, "/orders/default/next")).status == 200
    assert (await ask(spring, "/web/default/next")).status == 404
    assert (await ask(spring, "/only-shared/default/next")).status == 200


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/unknown/default", 200),
        ("/orders/unknown", 200),
        ("/unknown/default/next", 404),
        ("/orders/default/next", 200),
        ("/orders/default/main,unknown", 200),
        (f"/{'a,' * 20}a/{'b,' * 20}b", 400),
        ("/orders/prod/unknown", 404),
        ("/orders", 404),
        ("/..%2Forders/prod", 400),
        ("/orders/prod/%2Fetc", 400),
        ("/orders/a%23b", 400),
        ("/actuator/health", 200),
    ],
)
async def test_statuses(spring: Rest, path: str, status: int) -> None:
    assert (await ask(spring, path)).status == status


async def test_an_invalid_document_is_a_server_error(spring: Rest) -> None:
    await spring.store("/config/orders/prod.yaml", b"a: [")
    reply = await ask(spring, "/orders/prod")
    assert reply.status == 500 and "/config/orders/prod.yaml: line" in reply.json["error"]
    assert (await ask(spring, "/orders/default")).status == 200


async def test_labels_of_unreadable_documents_are_hidden(spring: Rest) -> None:
    roles = {
        "web": ("/config/application/", "/config/web/"),
        "orders": ("/config/application/", "/config/"),
    }
    await change(spring, AddUser("root"), GrantRole("root", "root"))
    for name, prefixes in roles.items():
        await change(spring, AddUser(name), AddRole(name), GrantRole(name, name))
        for prefix in map(str.encode, prefixes):
            permission = Permission(prefix, prefix[:-1] + b"0", Access.READ)
            await change(spring, GrantPermission(name, permission))
    await change(spring, EnableAuth(b"secret"))

    async def status(user: str, path: str) -> int:
        token = tokens.issue(spring.node.state.accounts, user, 60_000)
        return (await ask(spring, path, Authorization=f"Bearer {token}")).status

    assert await status("orders", "/orders/default/next") == 200
    assert await status("web", "/orders/default/next") == await status("web", "/orders/a/b") == 403
    assert await status("web", "/web/default/next") == 404
    assert await status("web", "/web/default") == 200
    assert await status("web", "/orders/default") == 403


@pytest.mark.parametrize(
    ("name", "wanted"),
    [
        ("shop-eu-west", {"of": "shop", "in": "dublin"}),
        ("shop-prod,eu-west", {"of": "shop", "in": "dublin"}),
        ("shop-us-east-1", {"of": "shop", "in": "virginia"}),
        ("shop-api-prod", {"of": "api"}),
        ("shop-api-eu-west", {"of": "api", "in": "cork"}),
        ("shop-eu-north", None),
        ("some-other-prod", {}),
    ],
)
async def test_applications_and_profiles_may_have_dashes(rest: Rest, name, wanted) -> None:
    part = "spring.config.activate.on-profile: us-east-1\nin: virginia"
    for key, text in {
        "shop/default.yaml": f"of: shop\n---\n{part}",
        "shop/eu-west.yaml": "in: dublin",
        "shop-api/default.yaml": "of: api",
        "shop-api/eu-west.yaml": "in: cork",
    }.items():
        await rest.store(f"/config/{key}", text.encode())
    reply = await ask(rest, f"/{name}.json")
    assert reply.status == (404 if wanted is None else 200)
    assert wanted is None or {n: v for n, v in reply.json.items() if n != "spring"} == wanted


async def test_a_shared_profile_may_have_dashes(rest: Rest) -> None:
    await rest.store("/config/application/eu-west.yaml", b"in: dublin")
    assert (await ask(rest, "/main/new-shop-eu-west.json")).json == {"in": "dublin"}
