"""`behind` counts the revisions that wait for a webhook, whatever its state."""

from coordinator.features.webhooks import behind
from coordinator.features.webhooks.definitions import read_progress, read_webhook
from coordinator.state.commands import Compact, Put, RevokeRole, Txn, Write
from tests.support.waiting import until
from tests.unit.features.webhooks.conftest import Stage, Target


async def test_only_undelivered_changes_of_its_keys_count(
    stage: Stage, target: Target, monkeypatch
) -> None:
    monkeypatch.setattr(behind, "PAGE", 2)
    node, id = stage.bus.nodes[0], await stage.create(target)
    webhook = read_webhook(node.state, id, node.limits)
    for _ in range(2):
        last = await stage.put("/a/x", "delivered")
        await until(lambda last=last: target.bodies and target.bodies[-1]["revision"] >= last)
        await stage.wait_accepted(len(target.bodies))
        await stage.ask("PATCH", f"/{id}", {"paused": True})
        await until(lambda last=last: read_progress(node.state, webhook).revision >= last)
        for count in range(4):
            await stage.put("/b/x", "unrelated")
            assert (await stage.show(id))["behind"] == count
            await stage.put("/a/x", "waits")
        await stage.ask("PATCH", f"/{id}", {"paused": False})


async def test_the_keys_of_webhooks_do_not_count(stage: Stage, target: Target) -> None:
    id = await stage.create(target, prefix="/system/webhooks/")
    assert (await stage.ask("PATCH", f"/{id}", {"paused": True}))["behind"] == 0


async def test_an_owner_without_the_right_learns_nothing_about_the_keys(
    stage: Stage, target: Target
) -> None:
    await stage.use_accounts()
    ann = {"Authorization": stage.login("ann")}
    id = (await stage.ask("POST", "", {"url": target.url(), "prefix": "/a/"}, **ann))["id"]
    assert (await stage.ask("PATCH", f"/{id}", {"paused": True}, **ann))["behind"] == 0
    roles = stage.bus.nodes[0].state.accounts.user("ann").roles
    await stage.change_accounts(*(RevokeRole("ann", role) for role in roles))
    revision = await stage.put("/b/x", "unrelated")
    found = await stage.ask("GET", f"/{id}", **ann)
    assert found["behind"] >= revision - found["revision"] > 0


async def test_after_a_compaction_all_revisions_count(stage: Stage, target: Target) -> None:
    id = await stage.create(target)
    await stage.ask("PATCH", f"/{id}", {"paused": True})
    compacted = await stage.put("/a/x", "lost")
    assert (await stage.show(id))["behind"] == 1
    await stage.propose(Compact(compacted))
    await stage.put("/b/x", "unrelated")
    last = await stage.put("/a/x", "waits")
    found = await stage.show(id)
    assert found["behind"] >= last - found["revision"] > 2


async def test_a_list_reads_history_once_for_all_webhooks(
    stage: Stage, target: Target, monkeypatch
) -> None:
    monkeypatch.setattr(behind, "PAGE", 3)
    state, expected = stage.bus.nodes[0].state, {}
    for prefix in ("/a/", "/a/", "/a/b/", "/b/", "/"):
        id = await stage.create(target, prefix=prefix)
        await stage.ask("PATCH", f"/{id}", {"paused": True})
        expected[id] = [prefix, 0]
        for keys in (["/a/x"], ["/a/b/x", "/a/y", "/b/x"], ["/a0"]):
            await stage.propose(Write(Txn((), tuple(Put(key.encode(), b"") for key in keys))))
            for each in expected.values():
                each[1] += any(key.startswith(each[0]) for key in keys)
    read, batches = [], type(state).batches

    def noting(self, first, limit):
        found = batches(self, first, limit)
        read.extend(batch.revision for batch in found)
        return found

    monkeypatch.setattr(type(state), "batches", noting)
    for _ in range(2):
        found = (await stage.ask("GET", ""))["webhooks"]
        assert {each["id"]: each["behind"] for each in found} == {
            id: count for id, (_, count) in expected.items()
        }
        assert len(read) == len(set(read))
