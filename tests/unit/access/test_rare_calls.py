"""Rights and audit entries for the calls that few interfaces make."""

import asyncio

import pytest

from coordinator.access import api_tokens
from coordinator.access.account_changes import check_name
from coordinator.access.changes import describe_member_change
from coordinator.consensus.interface import Move, Promote
from coordinator.errors import RequestError, Status
from coordinator.state import commands as c
from coordinator.state.model import Access
from tests.support.waiting import idle, soon, until


def keys(prefix):
    return c.Selector(prefix + b"/", prefix + b"0")


def denied():
    return pytest.raises(RequestError, check=lambda error: error.status is Status.PERMISSION_DENIED)


async def test_history_and_sizes_need_the_right_to_read(gated):
    await gated.put(b"/a/key")
    await gated.put(b"/a/gone")
    await gated.apply(c.Write(c.DeleteRange(c.Selector(b"/a/gone")), author="root"))
    for read in (
        lambda state: state.versions_of(b"/a/key"),
        lambda state: state.deletions(keys(b"/a"), 10),
        lambda state: state.sample(keys(b"/a"), 10),
        lambda state: state.sequence_counters(keys(b"/a"), 10),
        lambda state: list(state.sizes(keys(b"/a"), 0, 10)),
    ):
        assert read(gated.access.node_of("ann").state) == read(gated.node.state)
        with denied():
            read(gated.access.node_of("bob").state)


async def test_only_root_reads_what_covers_all_keys(gated):
    for read in (
        lambda state: state.ended_ttl(7),
        lambda state: state.batches(1, 10),
        lambda state: state.digest(),
        lambda state: state.hash_of_keys,
    ):
        assert read(gated.access.node_of("root").state) == read(gated.node.state)
        with denied():
            read(gated.access.node_of("ann").state)


async def test_only_root_administers_and_is_audited(gated):
    async def export(node):
        async with node.export():
            pass

    async def write_for_bob(node):
        with node.writing_for("bob", [b"/b/key"]):
            pass

    calls = {
        "export snapshot": export,
        "write for owner": write_for_bob,
        "finalize upgrade": lambda node: node.finalize_upgrade(soon()),
        "move leader": lambda node: node.transfer_leadership(None, soon()),
    }
    for call in calls.values():
        with denied():
            await call(gated.access.node_of("ann"))
        await call(gated.access.node_of("root"))
    audited = {(each.user, each.action, each.result) for each in await gated.audited(kind="change")}
    assert audited == {("root", action, "OK") for action in calls}


async def test_an_interrupted_change_is_not_audited_as_a_success(gated):
    for error in (asyncio.CancelledError, ValueError):
        with pytest.raises(error), gated.access.node_of("root").writing_for("bob", [b"/b/key"]):
            raise error
    assert {each.result for each in await gated.audited(kind="change")} == {"CANCELLED", "INTERNAL"}


def test_the_audit_log_names_a_member_that_is_promoted_or_moved():
    for change, action, details in (
        (Promote(2), "promote member", {"member": "b"}),
        (Move(2, "b:2380"), "update member", {"member": "b", "address": "b:2380"}),
    ):
        event = describe_member_change(change, {2: "b"}, force=False)
        assert (event.action, dict(event.details)) == (action, details)


async def test_a_rehearsal_needs_the_right_to_write_and_writes_nothing(gated):
    write = c.Write(c.Put(b"/a/key", b""))
    await gated.access.node_of("ann").rehearse(write)
    with denied():
        await gated.access.node_of("bob").rehearse(write)
    assert gated.node.state.get(b"/a/key") is None


async def test_a_session_is_for_its_user_and_root(gated):
    await gated.access.node_of("ann").propose(c.SessionOpen(7, 60_000), soon())
    await gated.put(b"/a/key", session=7)
    users = [
        name for name in ("ann", "bob", "root") if gated.access.node_of(name).may_use_session(7)
    ]
    assert users == ["ann", "root"]


@pytest.mark.parametrize("change", [c.ChangePassword("ann", "other"), c.DeleteUser("ann")])
async def test_a_waiting_read_fails_if_its_users_credentials_end(gated, change):
    revision = gated.node.state.revision + 1
    ann, bob = (
        asyncio.create_task(
            gated.access.node_of(name).read(local=True, min_revision=revision, deadline=soon())
        )
        for name in ("ann", "bob")
    )
    await idle(0.001)
    await gated.change(change)
    await gated.put(b"/a/key")
    await bob
    with pytest.raises(RequestError, match="credentials have changed"):
        await ann


async def test_unusable_names_and_tokens_are_refused(gated):
    root = gated.access.node_of("root")
    with pytest.raises(RequestError, match="size of the name"):
        check_name(root, "x" * 100_000)
    with pytest.raises(RequestError, match="size of the description"):
        await api_tokens.create(root, "ann", "x" * 100_000, soon())
    secret = "00000000-0000-4000-8000-000000000009"
    with pytest.raises(RequestError, match="differ from the secret"):
        await api_tokens.create(root, "ann", "", soon(), secret=secret, id=secret)
    assert not gated.node.state.accounts.user("ann").tokens


async def test_a_password_above_the_limit_is_refused(gated):
    with pytest.raises(RequestError, match="size of the password"):
        gated.access.logins.check_size("x" * 100_000)


async def test_deleting_a_missing_quota_fails_and_is_not_audited(gated):
    with pytest.raises(RequestError, match="there is no such quota"):
        await gated.access.node_of("root").quotas.delete(b"/a/", "", soon())
    assert not await gated.audited(kind="change")


async def test_a_listing_needs_the_right_to_some_of_its_keys(gated):
    ann = gated.access.node_of("ann")
    assert ann.require_some(Access.READ, keys(b"/a/part")) == (keys(b"/a/part"),)
    with denied():
        ann.require_some(Access.READ, keys(b"/b"))


async def test_a_lookup_is_audited_only_if_it_hides_existing_keys(gated):
    await gated.put(b"/a/key")
    await gated.put(b"/b/key")
    for prefix in (b"/a", b"/b", b"/c"):
        gated.access.node_of("ann").note_if_hidden(keys(prefix))
    assert [each.key for each in await gated.audited(kind="denied")] == [b"/b/"]


async def test_the_catalog_tells_nothing_about_a_hidden_service(gated):
    ann, bob = (gated.access.catalog_of(gated.access.node_of(name)) for name in ("ann", "bob"))
    before = bob.last_change()
    await gated.put(b"/services/web/instances/one", b'{"address": "127.0.0.1", "port": 80}')
    await until(lambda: ann.endpoints("web"))
    assert (bob.endpoints("web"), bob.grouped("node")) == ((), {})
    assert bob.last_change() == before < ann.last_change()
    for catalog in (ann, bob):
        catalog.note_if_hidden("web", bytes([127, 0, 0, 1]))
    assert [each.user for each in await gated.audited(kind="denied")] == ["bob"]
    with denied():
        ann.require_operator("web")
