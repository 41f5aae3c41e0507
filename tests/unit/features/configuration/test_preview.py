"""The check of a document says which merged values it would change."""

import json
import re

import pytest

from coordinator.access import tokens
from coordinator.features.configuration import preview as module
from coordinator.features.configuration.preview import preview
from coordinator.gateways.dashboard.pages import FOLDER
from coordinator.state.commands import EnableAuth, GrantPermission
from coordinator.state.model import Access, Permission
from coordinator_common.configuration import values
from coordinator_common.configuration.documents import FORMATS
from tests.unit.access.conftest import ACCOUNTS
from tests.unit.gateways.rest.conftest import Rest, change

STORED = {
    "application/default.yaml": "timeout: 5",
    "application/eu.yaml": "region: eu",
    "shop/default.yaml": "port: 80\nurl: h:${port}\nspring.profiles.group.live: prod",
    "shop/prod.yaml": "port: 443",
    "shop/prod.yaml+next": '{"document": "port: 1", "percent": 0}',
    "shop/prod@beta.yaml": "port: 8443",
    "shop/test/port": "1",
    "mail/default.json": '{"timeout": 60}',
}


def entries(stored: dict[str, str]) -> list[tuple[bytes, bytes]]:
    return [(f"/config/{name}".encode(), text.encode()) for name, text in stored.items()]


def outcomes(name: str, text: str, stored: dict[str, str] = STORED) -> list[module.ProfileOutcome]:
    return preview(
        name.partition("/")[0], {f"/config/{name}".encode(): text.encode()}, entries(stored)
    ).outcomes


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("shop/default.yaml", "port: 81\nurl: h:${port}"),
        ("shop/default.yaml", "port: '80'\n---\nspring.config.activate.on-profile: qa\na: [1]"),
        ("shop/prod.yaml", "# nothing"),
        ("shop/new.toml", "timeout = 5.0"),
        ("shop/prod/timeout", "6"),
        ("shop/prod@beta.yaml", "port: true"),
        ("application/default.yaml", "timeout: 6"),
        ("application/prod.env", "PORT=2"),
    ],
)
async def test_the_preview_is_what_the_write_then_changes(rest: Rest, name: str, text: str) -> None:
    for key, value in entries(STORED):
        await rest.store(key.decode(), value)
    path = f"/check/config?preview=true&key=/config/{name}"
    found = (await rest.ask("POST", path, text.encode())).json["preview"]
    told = {
        (application, profile): {
            each["name"]: {side: each[side] for side in ("before", "after") if side in each}
            for each in outcome["changes"]
        }
        for outcome in found["outcomes"]
        for application, profiles in outcome["profiles"].items()
        for profile in profiles
    }
    label = "beta" if "@" in name else "main"

    async def merged(application: str, profile: str) -> dict:
        reply = await rest.get(f"/config/{application}/merged?profile={profile}&label={label}")
        return {name: each["value"] for name, each in reply.json["properties"].items()}

    before = {target: await merged(*target) for target in told}
    await rest.store(f"/config/{name}", text)
    assert any(told.values()) and not found["gaps"]
    for target, old in before.items():
        sides = {"before": old, "after": await merged(*target)}
        assert told[target] == {
            name: {side: each[name] for side, each in sides.items() if name in each}
            for name in old | sides["after"]
            if len({repr(each.get(name, ...)) for each in sides.values()}) > 1
        }


@pytest.mark.parametrize("access", [Access.READ_WRITE, Access.WRITE])
@pytest.mark.parametrize("application", ["shop", "application"])
async def test_other_documents_leave_no_trace(rest: Rest, application: str, access: Access) -> None:
    key = f"/config/{application}/default.yaml"
    grant = GrantPermission("ann", Permission(key.encode(), None, access))
    await change(rest, *ACCOUNTS, grant, EnableAuth(b"secret"))
    ann, root = (
        {"Authorization": f"Bearer {tokens.issue(rest.node.state.accounts, name, 600_000)}"}
        for name in ("ann", "root")
    )

    async def ask() -> dict:
        path = f"/check/config?preview=true&key={key}"
        return (await rest.ask("POST", path, b"port: 1\na: ${timeout}${region}", **ann)).json

    alone = await ask()
    assert alone["preview"]["gaps"]
    assert bool(alone["preview"]["outcomes"]) == (access is Access.READ_WRITE)
    for other, value in entries(STORED):
        if other != key.encode() or access is Access.WRITE:
            path = f"/keys{other.decode().replace('+', '%2B')}"
            assert (await rest.put(path, value, **root)).status < 300
    assert await ask() == alone


@pytest.mark.ci
async def test_a_large_document_is_compared_in_a_worker(rest: Rest) -> None:
    text = "".join(f"name{number}: 1\n" for number in range(2000)).encode()
    reply = await rest.ask("POST", "/check/config?preview=true&key=/config/a/default.yaml", text)
    (found,) = reply.json["preview"]["outcomes"]
    assert found["changes"][0] == {"name": "name0", "after": 1}
    assert found["more"] == 2000 - module.NAMES_MAX


def test_hidden_changes_name_the_key_that_wins() -> None:
    text = STORED["shop/default.yaml"].replace("80", "81")
    assert [
        (each.profiles["shop"], [(hidden.name, hidden.by) for hidden in each.hidden])
        for each in outcomes("shop/default.yaml", text)
    ] == [
        (["default", "eu"], []),
        (["live", "prod"], [("port", "/config/shop/prod.yaml")]),
        (["test"], [("port", "/config/shop/test/port")]),
    ]


def test_a_new_spelling_is_a_change() -> None:
    stored = {"shop/default.yaml": "a: 1.1\nb: false\nc: 1", "shop/prod.yaml": "a: 2"}
    default, prod = outcomes("shop/default.yaml", "a: 1.10\nb: no\nc: 1", stored)
    assert default.changes == [
        module.ChangedValue(name="a", before=1.1, after=1.1, before_text="1.1", after_text="1.10"),
        module.ChangedValue(name="b", before=False, after=False, after_text="no"),
    ]
    assert [each.name for each in prod.hidden] == ["a"]


def test_the_variables_that_a_value_needs_are_named() -> None:
    stored = {"shop/default.yaml": r"a: \${KEY}"}
    (found,) = outcomes("shop/default.yaml", "a: ${KEY}\nb: ${PORT:1}${name}", stored)
    assert [each.variables or [] for each in found.changes] == [["KEY"], []]


def test_a_profile_that_only_a_part_names_is_compared() -> None:
    text = "a: 1\n---\nspring.config.activate.on-profile: qa & !eu\na: 2"
    found = outcomes("shop/default.yaml", text, {"shop/default.yaml": text.replace("2", "3")})
    assert [each.profiles for each in found if each.changes] == [{"shop": ["qa"]}]


def test_documents_that_cant_be_merged() -> None:
    stored = {"shop/default.yaml": "[", "shop/prod.yaml": "["}
    default, prod = outcomes("shop/default.yaml", "a: 1", stored)
    assert default.repairs and default.changes[0].after == 1
    assert prod.fault.startswith("/config/shop/prod.yaml")


def test_limits_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "NAMES_MAX", 1)
    (found,) = outcomes("shop/default.yaml", f"a: {'x' * 2000}\nb: 1", {})
    assert found.more == 1 and len(found.changes[0].after) == module.CHARACTERS_MAX + 1
    for owner, limit in ((module, "OUTCOMES_MAX"), (values, "WORK_MAX")):
        with monkeypatch.context() as patch:
            patch.setattr(owner, limit, 1)
            assert preview("shop", {b"/config/shop/default.yaml": b"port: 2"}, entries(STORED)).gaps


def test_the_dashboard_knows_all_formats() -> None:
    source = (FOLDER / "config" / "names.js").read_text(encoding="utf-8")
    assert set(json.loads(re.findall(r"FORMATS = (.*);", source)[0])) == set(FORMATS)
