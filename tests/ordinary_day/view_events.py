"""Programs that keep their views in files start while the cluster works."""

import socket
from random import Random

from coordinator_client import aio
from tests.cluster.registrants import HOST, SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import event
from tests.ordinary_day.judge import NEW_LEADER, RESTART


@event()
async def job_starts_beside_a_silent_node(day: Day, random: Random) -> None:
    """A flag was switched off since a job last ran, and the job's first endpoint does not answer."""
    production, shop = day.production, day.clients["shop"]
    file, name = production.folder / "job.flags", "shop.mail"
    await shop.put_flag(name, {"variants": {"on": True, "off": False}, "defaultVariant": "on"})
    await shop.switch_flag(name, True)
    async with shop.flags(keep_in=file):
        pass
    await shop.switch_flag(name, False)
    began = day.judge.clock.now
    with socket.create_server((HOST, 0)) as silent:
        endpoints = [f"{HOST}:{silent.getsockname()[1]}", *production.endpoints]
        async with (
            aio.connect(
                endpoints, tls=production.tls["shop"], timeout_s=SETTLE_S, shuffle=False
            ) as job,
            job.flags(keep_in=file) as flags,
        ):
            excused = flags.stale and day.judge.last(NEW_LEADER, RESTART) >= began
            day.judge.require(
                excused or not flags.get(name, True), "a job started with an old flag"
            )
