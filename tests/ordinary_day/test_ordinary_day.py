"""On an ordinary day in production, nobody notices a safeguard. tests/README.md describes the test."""

import asyncio
import os
import re
import shutil
import sys
import time
from functools import partial
from importlib import import_module
from itertools import count
from pathlib import Path
from random import randrange

import pytest

from tests.cluster import callers
from tests.cluster.registrants import SETTLE_S
from tests.ordinary_day import batch_jobs, events, on_call, safeguards, upgrade
from tests.ordinary_day.bystanders import BYSTANDERS
from tests.ordinary_day.day import Day, Event
from tests.ordinary_day.judge import Judge
from tests.ordinary_day.model import TTL_S
from tests.ordinary_day.network_faults import broken_link, dead_name_server
from tests.ordinary_day.production import Production
from tests.support.loopback import need_addresses
from tests.support.name_servers import ran_in_namespace

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not shutil.which("haproxy"), reason="`haproxy` is not installed"),
]
FORMS = [
    pytest.param(0, id="short", marks=pytest.mark.timeout(900)),
    pytest.param(19 * 60, id="long", marks=pytest.mark.timeout(2400)),
]

for module in sorted(Path(__file__).parent.glob("*_events.py")):
    import_module(f"tests.ordinary_day.{module.stem}")


async def live_through(day: Day, chosen: list[Event], seed: int, duration_s: float = 0) -> None:
    """Plays rounds of the events, and begins none after `duration_s`.

    A restart of the nodes resets timers and back-offs, which hides faults. So in every other round, and in the first,
    it waits until the other events are over.
    """
    restart = [each for each in chosen if each is events.rolling_restart]
    others = [each for each in chosen if each not in restart]
    ends_at = time.monotonic() + duration_s
    for number in count():
        if number % 2:
            await day.play(chosen, f"{seed} {number}")
        else:
            await day.play(others, f"{seed} {number}")
            await day.play(restart, f"{seed} {number}")
        # A session that the restart has cost its keep-alives ends only after its TTL.
        await asyncio.sleep(TTL_S)
        if time.monotonic() > ends_at:
            return


async def spend_day(
    tmp_path,
    monkeypatch,
    *faults,
    plan=live_through,
    source=None,
    long=False,
):
    chosen = [e for e in events.EVENTS if re.search(os.environ.get("EVENTS", ""), e.play.__name__)]
    chosen = [each for each in chosen if long or not each.long_only or "EVENTS" in os.environ]
    assert chosen, "EVENTS matches no event"
    need_addresses(*events.ADDRESSES, batch_jobs.NEIGHBOUR)
    # gRPC's own resolver would ask the machine's name server about `localhost`.
    monkeypatch.setenv("GRPC_DNS_RESOLVER", "native")
    monkeypatch.setattr(callers, "CALL_TIMEOUT_S", SETTLE_S)
    # Commands that run in threads at once may leave the buffer of one in place, which would swallow the test's report.
    for stream in "stdout", "stderr":
        monkeypatch.setattr(sys, stream, getattr(sys, stream))
    seed = int(os.environ.get("SEED") or randrange(10**9))
    print(f"SEED={seed}; the logs and record.txt are in {tmp_path}")
    with (tmp_path / "record.txt").open("w") as record:
        judge = Judge(record)
        async with Production(tmp_path, source) as production, Day(production, judge) as day:
            await production.start()
            day.background(judge.clock.run(lambda: [each.pid for each in production.processes]))
            day.background(judge.clock.measure_disk(tmp_path / "synced"))
            try:
                for start in (safeguards.watch, *BYSTANDERS, *faults):
                    await start(day)
                await plan(day, chosen, seed)
            finally:
                await day.finish()
                starved = f"the machine was starved for {judge.clock.starved_s:.0f} s"
                print(judge.note(f"{judge.calls.total()} calls succeeded; {starved}"))
    if judge.findings:
        pytest.fail(f"SEED={seed}\n{judge.report()}", pytrace=False)


@pytest.mark.parametrize("duration_s", FORMS)
async def test_nobody_notices_a_safeguard(tmp_path, front_only, monkeypatch, duration_s):
    plan = partial(live_through, duration_s=duration_s)
    await spend_day(tmp_path, monkeypatch, plan=plan, long=duration_s > 0)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("fault", [dead_name_server, broken_link])
async def test_nobody_notices_a_network_fault(request, tmp_path, front_only, monkeypatch, fault):
    if fault is broken_link and os.geteuid():
        pytest.skip("can't create namespaces with several users")
    if not ran_in_namespace(request):
        await spend_day(tmp_path, monkeypatch, fault)


@pytest.mark.timeout(1200)
async def test_nobody_is_woken(tmp_path, front_only, monkeypatch):
    monkeypatch.setenv("COORDINATOR_METRICS_NAME_SERVICES", "true")
    await spend_day(tmp_path, monkeypatch, on_call.watch)


@pytest.mark.timeout(2400)
async def test_nobody_notices_an_upgrade(request, tmp_path, front_only, monkeypatch):
    if upgrade.ran_with_old_release(request, tmp_path):
        return
    spend = partial(spend_day, tmp_path, monkeypatch, source=upgrade.IMPORTED)
    if os.environ.get("CONTROL"):
        # The ordinary day without an upgrade shows what the old release fails by itself.
        await spend()
    else:
        await spend(plan=upgrade.forward_back_and_forward)
