"""A node keeps the answers that it computes from settings, and gives only what a fresh computation would."""

import asyncio
import random
from collections import OrderedDict

import pytest

from coordinator.access import tokens
from coordinator.features.configuration import gateway, jobs, kept_answers
from coordinator.features.configuration.spring import WITH_ORIGINS
from coordinator.state.commands import DeleteRange, GrantRole, Put, RevokeRole, Selector, Write
from coordinator_common.configuration.rollouts import NextVersion
from tests.support.waiting import soon
from tests.unit.gateways.rest.conftest import Rest, change
from tests.unit.gateways.rest.users import team as team

MERGED = "/api/v1/config/shop/merged?profile=prod"
PATHS = (
    *(MERGED + more for more in ("", "x", "&masks=1", "&next=1", "&placeholders=1", "&label=b")),
    *(f"/spring/shop-prod.{end}" for end in ("yml", "json", "yml?resolvePlaceholders=false")),
    *(f"/spring/shop{end}" for end in ("/prod", "/prod/b", "/prod/main/f", "-eu-west.yml")),
)
VALUES = {
    "application/default.yaml": ("a: 1", "a: 2\npassword: p"),
    "shop/default.yaml": ("b: ${a}", "b: 2", "b: 3", "b: ["),
    "shop/default.yaml+next": (NextVersion("b: 9", 50).encode().decode(),),
    "shop/prod/a": ("3", "4"),
    "shop/prod@b.yaml": ("c: 1",),
    "shop/eu-west.yaml": ("d: 1",),
    "shop/prod/files/f": ("${a}", "text"),
}


@pytest.fixture(autouse=True)
def kept(monkeypatch) -> kept_answers.KeptAnswers:
    """Provides the answers of the node that is started next."""
    made = kept_answers.KeptAnswers()
    monkeypatch.setattr(gateway, "KeptAnswers", lambda: made)
    return made


async def ask(rest: Rest, path: str, **headers: str) -> tuple[int, list[str | None], bytes]:
    async with rest.client.get(f"http://127.0.0.1:{rest.port}{path}", headers=headers) as reply:
        shown = [reply.headers.get(name) for name in ("ETag", "Content-Type")]
        return reply.status, shown, await reply.read()


async def test_kept_answers_equal_fresh_ones_amid_changes(rest, team, kept, monkeypatch) -> None:
    chance, statuses = random.Random(1), set()
    for _ in range(12):
        name = chance.choice(list(VALUES))
        key = f"/config/{name}".encode()
        put = Put(key, chance.choice(VALUES[name]).encode())
        write = DeleteRange(Selector(key)) if chance.random() < 0.25 else put
        await rest.access.node_of("root").propose(Write(write), soon())
        await change(rest, GrantRole("ann", "root"))
        if chance.random() < 0.5:
            await change(rest, RevokeRole("ann", "root"))
        for path in PATHS:
            token = tokens.issue(rest.node.state.accounts, chance.choice(("root", "ann")), 60_000)
            accepted = chance.choice(("*/*", WITH_ORIGINS, "application/octet-stream"))
            headers = {"Authorization": f"Bearer {token}", "Accept": accepted}
            answer = await ask(rest, path, **headers)
            with monkeypatch.context() as fresh:
                fresh.setattr(kept, "_kept", OrderedDict())
                fresh.setattr(kept, "size_bytes", 0)
                assert answer == await ask(rest, path, **headers), path
            statuses.add(answer[0])
    assert statuses >= {200, 403, 404}


async def test_an_answer_that_is_current_needs_the_right_too(rest, team) -> None:
    assert (await team.ask("root", "/config/shop/merged")).status == 200
    assert (await team.ask("ann", "/config/shop/merged")).status == 403


async def test_equal_requests_share_one_merge_and_its_body(rest, kept, monkeypatch) -> None:
    monkeypatch.setattr(kept_answers, "WHOLE_SIZE_BYTES_MAX", 10)
    monkeypatch.setattr(kept_answers, "PART_SIZE_BYTES", 10)
    merges, merged = [], jobs.merged
    monkeypatch.setattr(jobs, "merged", lambda *given: merges.append(given) or merged(*given))
    for number in (1, 2):
        await rest.store("/config/shop/default.yaml", f"a: {number}")
        asked = (ask(rest, MERGED + more) for more in ("", "", "&wait=9", "&wait=9"))
        answers = await asyncio.gather(*asked)
        await rest.store("/other", "key")
        assert answers == [await ask(rest, MERGED)] * 4
        assert answers[0][2].endswith(b'"settings":{"a":%d}}' % number)
    assert len(merges) <= 4 and len(kept._kept) == 1


async def test_the_least_recently_used_answers_make_room(rest, kept, monkeypatch) -> None:
    monkeypatch.setattr(kept_answers, "KEPT_BYTES_MAX", 3000)
    for name in "abacad":
        await rest.get(f"/config/{name}/merged")
    assert [question[0] for question in kept._kept] == ["a", "d"]
    assert kept.size_bytes == sum(each.size_bytes for each in kept._kept.values()) <= 3000
