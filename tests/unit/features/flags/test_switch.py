"""Switches flags on and off through the HTTP API, and checks the result by evaluating them through OFREP."""

import asyncio
from pathlib import Path

import pytest

from coordinator.features.flags.endpoints import FlagApi
from coordinator.settings.core import Limits
from coordinator.state.commands import ChangeAccounts, GrantPermission
from coordinator.state.model import SYSTEM, Access, Permission
from tests.unit.features.flags.conftest import Stage, open_stage

FLAG = "/api/v1/flags/a"
RULE = {"if": [{"var": "qa"}, "on"]}
ROLLOUT = {"variant": "on", "percent": 0.001, "steps": [{"percent": 100, "after_s": 3600}]}
ON = {"variants": {"on": True, "off": False}, "defaultVariant": "on"}
PUT, IMPORT = ("PUT", FLAG, ON), ("POST", "/api/v1/flagd", {"flags": {"a": ON}})


async def values(stage: Stage) -> list[bool]:
    """Returns what a tester and another user get."""
    contexts = ({"targetingKey": "ann", "qa": qa} for qa in (True, False))
    return [(await stage.evaluate("a", context=each, node=1)).json["value"] for each in contexts]


@pytest.mark.ci
async def test_only_on_ends_off(stage: Stage) -> None:
    await stage.write("a", targeting=RULE, rollout=ROLLOUT)
    definition = (await stage.ask("GET", FLAG)).json["definition"]
    off = (await stage.ask("POST", f"{FLAG}/off")).json
    assert (off["gets"], off["stopped"]) == ("off", "switched off")
    assert (await stage.ask("POST", f"{FLAG}/off")).json["revision"] == off["revision"]
    (listed,) = (await stage.ask("GET", "/api/v1/flags")).json["flags"]
    assert (listed["status"], listed["switched_off"], listed["constant"]) == ("off", True, True)
    for request in (
        ("PUT", FLAG, definition),
        ("POST", "/api/v1/flagd", {"flags": {"a": definition}}),
        ("PATCH", FLAG, {"targeting": None, "rollout": {"percent": 100}}),
        ("PATCH", FLAG, {"targeting": RULE, "rollout": None}),
    ):
        assert (await stage.ask(*request)).json["switched_off"], request
        assert await values(stage) == [False, False]
    assert (await stage.ask("POST", f"{FLAG}/on", If_Match='"1"')).status == 412
    assert (await stage.ask("POST", f"{FLAG}/on")).status == 200
    assert await values(stage) == [True, False]


async def test_what_can_not_be_switched_is_refused(stage: Stage) -> None:
    assert (await stage.ask("POST", f"{FLAG}/off")).status == 404
    await stage.put("/flags/a", "{")
    assert (await stage.ask("POST", f"{FLAG}/off")).status == 400
    await stage.write("a", variants={"old": 1, "new": 2}, defaultVariant="new")
    for position in ("on", "off", "off?variant=older"):
        assert (await stage.ask("POST", f"{FLAG}/{position}")).json["reason"] == "INVALID_FLAG"
    assert (await stage.ask("POST", f"{FLAG}/off?variant=old")).json["gets"] == "old"


async def test_the_switch_and_a_concurrent_edit_both_count(stage: Stage) -> None:
    await stage.write("a", defaultVariant="on")
    await asyncio.gather(
        stage.ask("POST", f"{FLAG}/off"), stage.ask("PATCH", FLAG, {"targeting": RULE}, node=1)
    )
    found = (await stage.ask("GET", FLAG)).json
    assert (found["status"], found["rule"]) == ("off", RULE)


async def test_several_people_switch_off_in_a_full_cluster(tmp_path: Path) -> None:
    async with open_stage(tmp_path, Limits(state_size_bytes_max=100_000)) as stage:
        await stage.write("a", targeting=RULE, rollout=ROLLOUT)
        await stage.put("/big", "x" * 100_000)
        replies = await asyncio.gather(
            *(stage.ask("POST", f"{FLAG}/off", node=n % 2) for n in range(4))
        )
        assert [reply.status for reply in replies] == [200] * 4
        assert await values(stage) == [False, False]
        assert (await stage.ask("POST", f"{FLAG}/on")).json["reason"] == "SPACE_QUOTA"


async def test_a_deployment_that_undoes_on_says_so(stage: Stage) -> None:
    file = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
    for request, gets in (
        (("PUT", FLAG, file), "off"),
        (("POST", "/api/v1/flagd", {"flags": {"a": file}}), {"a": "off"}),
    ):
        assert "gets" not in (await stage.ask(*request)).json
        await stage.ask("POST", f"{FLAG}/on")
        assert (await stage.ask(*request)).json["gets"] == gets


@pytest.mark.parametrize(("asked", "headers"), [(PUT, {}), (PUT, {"If_Match": "*"}), (IMPORT, {})])
async def test_a_deployment_keeps_a_concurrent_off(stage: Stage, monkeypatch, asked, headers):
    await stage.ask(*PUT)
    replacing = FlagApi._replacing

    async def switch_off_after_reading(*given):
        kept = await replacing(*given)
        await stage.ask("POST", f"{FLAG}/off", node=1)
        return kept

    monkeypatch.setattr(FlagApi, "_replacing", switch_off_after_reading)
    reply = await stage.ask(*asked, **headers)
    assert await values(stage) == [False, False]
    assert reply.json["switched_off"]


async def test_concurrent_deployments_all_succeed(stage: Stage) -> None:
    replies = await asyncio.gather(*(stage.ask(*asked) for asked in (PUT, IMPORT) * 12))
    assert {reply.status for reply in replies} <= {200, 201}


async def test_a_deployment_needs_no_right_to_read(stage: Stage) -> None:
    await stage.ask(*PUT)
    await stage.ask("POST", f"{FLAG}/off")
    await stage.use_accounts()
    write = Permission(b"/flags/a", b"/flags/b", Access.WRITE)
    await stage.propose(ChangeAccounts(GrantPermission("page", write), SYSTEM))
    for asked in (PUT, IMPORT):
        reply = await stage.ask(*asked, Authorization=f"Bearer {stage.token('page')}")
        assert reply.json["switched_off"]


async def test_a_deployment_that_may_not_read_restarts_no_stopped_schedule(stage: Stage) -> None:
    file = ON | {"defaultVariant": "off", "rollout": ROLLOUT}
    await stage.ask("PUT", FLAG, file)
    await stage.ask("PATCH", FLAG, {"rollout": {"percent": 0}})
    await stage.use_accounts()
    write = Permission(b"/flags/a", b"/flags/b", Access.WRITE)
    await stage.propose(ChangeAccounts(GrantPermission("page", write), SYSTEM))
    reply = await stage.ask("PUT", FLAG, file, Authorization=f"Bearer {stage.token('page')}")
    stored = stage.bus.nodes[0].state.get(b"/flags/a")
    assert stored.mod_revision == reply.json["revision"] and b"steps" not in stored.value
