"""Reports of a program renew the TTL of its check, and only changes are written."""

import threading

import pytest

import coordinator_client
from coordinator_client import (
    CheckResult,
    Closed,
    InvalidArgument,
    TcpCheck,
    TtlCheck,
    Unavailable,
    aio,
)
from tests.support.waiting import idle, until
from tests.unit.client.stage import Stage

KEY = "/services/pay/checks/i-1/loop"
CHECKS = {"loop": TtlCheck(10), "tcp": TcpCheck()}
WAIT_S = 10


async def results(client: aio.Client) -> dict[str, CheckResult]:
    (found,) = await client.instances("pay")
    return dict(found.checks)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("changes", "kept"),
    [
        ({"tags": ["new"]}, {"loop", "tcp"}),
        ({"metadata": {"a": "b"}, "checks": CHECKS | {"tcp": TcpCheck(port=81)}}, {"loop"}),
        ({"version": "2"}, set()),
        ({}, {"loop", "tcp"}),
    ],
)
async def test_an_update_keeps_results(client: aio.Client, changes: dict, kept: set[str]) -> None:
    fields = {"id": "i-1", "checks": CHECKS}
    async with client.register("pay", "127.0.0.1", 80, **fields) as old:
        await old.report("loop")
        await client.put("/services/pay/checks/i-1/tcp", '{"state":"passing"}', session=old.session)
        async with client.register("pay", "127.0.0.1", 80, **fields | changes):
            await old.close()
            found = await results(client)
            assert {name for name in found if found[name].status == "passing"} == kept
    assert await client.get(KEY) is None


@pytest.mark.ci
async def test_a_report_applies_only_to_its_own_run(stage: Stage, client: aio.Client) -> None:
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS) as old:
        await old.report("loop", "warning")
        async with aio.connect(stage.addresses) as other:
            new = await other.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS).open()
            assert (await results(client))["loop"].status == "critical"
            await until(lambda: "replaced" in repr(old))
            await new.report("loop")
            # A program that crashes leaves its report behind.
            new._results.reporters.clear()
            await new.close()
        await until(lambda: old.registered)
        assert (await results(client))["loop"].status == "critical"


async def test_reports_are_seen_and_only_changes_written(client: aio.Client) -> None:
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS) as mine:
        assert (await results(client))["loop"] == CheckResult("critical", "nothing is reported")
        await mine.report("loop", note="all is well")
        assert (await results(client))["loop"] == CheckResult("passing", "all is well")
        before = await client.get(KEY)
        assert before is not None and mine.session is not None
        for _ in range(3):
            await mine.report("loop", note="all is well")
        assert await client.get(KEY) == before, "kept alive, not written"
        assert before.session not in (0, mine.session.id)
        record = await client.get_session(before.session)
        assert record.ttl_s == 10 and record.metadata["check"] == "loop"
        await mine.report("loop", "warning", "slow")
        (found,) = await client.instances("pay")
        assert (found.checks["loop"].status, found.state.status) == ("warning", "starting")
    assert await client.get(KEY) is None and not await client.instances("pay")


@pytest.mark.full
async def test_reports_keep_a_result_for_longer_than_its_ttl(client: aio.Client) -> None:
    checks = {"loop": TtlCheck(1.5)}
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=checks) as mine:
        await mine.report("loop")
        before = await client.get(KEY)
        for _ in range(8):
            await idle(0.3)
            await mine.report("loop")
        assert before is not None and await client.get(KEY) == before


@pytest.mark.full
async def test_a_missing_report_is_critical_until_the_next_one(client: aio.Client) -> None:
    checks = {"loop": TtlCheck(0.5)}
    async with (
        client.register("pay", "127.0.0.1", 80, id="i-1", checks=checks) as mine,
        client.discover("pay", healthy=True) as view,
    ):
        for _ in range(2):
            changes = view.changes()
            await mine.report("loop")
            assert (await changes.next(WAIT_S)).type is aio.ChangeType.ADDED
            assert (await changes.next(WAIT_S)).type is aio.ChangeType.REMOVED
            (found,) = await client.instances("pay")
            assert (found.state.status, found.state.note) == (
                "critical",
                "loop: nothing is reported",
            )


@pytest.mark.ci
async def test_a_replaced_registration_does_not_report_for_its_successor(
    client: aio.Client,
) -> None:
    place = ("pay", "127.0.0.1", 80)
    async with client.register(*place, id="i-1", checks=CHECKS) as old:
        await old.report("loop")
        async with client.register(*place, id="i-1", checks=CHECKS) as new:
            await new.report("loop", "warning")
            await until(lambda: "replaced" in repr(old))
            await old.report("loop", "critical")
            assert (await results(client))["loop"].status == "warning"
        assert await old.wait_registered(WAIT_S)
        await old.report("loop")
        assert (await results(client))["loop"].status == "passing"


async def test_a_deregistered_instance_leaves_no_results(client: aio.Client) -> None:
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS) as mine:
        await mine.report("loop")
        await client.deregister("pay", "i-1")
        await until(lambda: "removed" in repr(mine))
        await mine.report("loop", "warning")
        assert await client.services() == ()


async def test_a_closed_session_is_opened_again(client: aio.Client) -> None:
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS) as mine:
        await mine.report("loop")
        kv = await client.get(KEY)
        assert kv is not None
        await client.close_session(kv.session)
        await mine.report("loop")
        again = await client.get(KEY)
        assert again is not None and again.session != kv.session


async def test_a_deleted_result_is_written_again(client: aio.Client) -> None:
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS) as mine:
        await mine.report("loop")
        before = await client.get(KEY)
        await client.delete(KEY)
        await mine.report("loop")
        after = await client.get(KEY)
        assert before is not None and after is not None and after.session == before.session


async def test_a_report_survives_the_session_of_the_registration(client: aio.Client) -> None:
    checks = {"loop": TtlCheck(5)}
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=checks, ttl_s=0.6) as mine:
        await mine.report("loop")
        first = mine.session
        assert first is not None
        await client.close_session(first.id)
        assert await first.lost.wait(WAIT_S) and await mine.wait_registered(WAIT_S)
        assert (await results(client))["loop"].status == "passing"


@pytest.mark.full
async def test_a_report_finds_a_node_or_fails(stage: Stage) -> None:
    async with (
        aio.connect(stage.addresses, shuffle=False, timeout_s=1) as client,
        client.register(
            "pay", "127.0.0.1", 80, id="i-1", checks={"loop": TtlCheck(30)}, disconnect_grace_s=None
        ) as mine,
    ):
        await mine.report("loop")
        await stage.stop_front(0)
        await mine.report("loop", "critical")
        assert (await results(client))["loop"].status == "critical"
        for node in (1, 2):
            await stage.stop_front(node)
        with pytest.raises(Unavailable):
            await mine.report("loop")
        for node in range(3):
            await stage.start_front(node)
        await mine.report("loop")
        assert (await results(client))["loop"].status == "passing"


async def test_invalid_reports_are_refused(client: aio.Client) -> None:
    mine = client.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS)
    with pytest.raises(Closed):
        await mine.report("loop")
    async with mine:
        for name in ("tcp", "other", "", None):
            with pytest.raises(InvalidArgument, match="check"):
                await mine.report(name)  # type: ignore[arg-type]  # None is tested, too
        for status, note in (("starting", ""), ("bad", ""), ("passing", "x" * 5000)):
            with pytest.raises(InvalidArgument):
                await mine.report("loop", status, note)
        assert await client.get(KEY) is None
    with pytest.raises(Closed):
        await mine.report("loop")


@pytest.mark.ci
def test_threads_can_report_concurrently(blocking: coordinator_client.Client) -> None:
    failed: list[Exception] = []
    with blocking.register("pay", "127.0.0.1", 80, id="i-1", checks={"loop": TtlCheck(30)}) as mine:

        def report(status: str) -> None:
            try:
                for _ in range(5):
                    mine.report("loop", status)
            except Exception as error:
                failed.append(error)

        threads = [threading.Thread(target=report, args=(s,)) for s in ("passing", "warning") * 2]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert not failed
        owners = [s for s in blocking.sessions() if s.metadata.get("check") == "loop"]
        assert len(owners) == 1 and owners[0].key_count == 1


async def test_checks_are_part_of_the_definition(client: aio.Client) -> None:
    async with client.register("pay", "127.0.0.1", 80, id="i-1", checks=CHECKS) as mine:
        (found,) = await client.instances("pay")
        assert found.check_definitions == mine.instance.check_definitions
        assert found.check_definitions["loop"] == {"kind": "ttl", "ttl_ms": 10_000}
        assert not found.healthy and found.checks["tcp"].status == "starting"
    with pytest.raises(InvalidArgument, match="check"):
        client.register("pay", "127.0.0.1", 80, checks={"a b": TcpCheck()})
    with pytest.raises(InvalidArgument, match="more than 32"):
        client.register("pay", "127.0.0.1", 80, checks={str(n): TcpCheck() for n in range(33)})
