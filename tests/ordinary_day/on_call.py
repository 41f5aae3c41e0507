"""Watches a day with Prometheus and `coordctl doctor`, and reports whatever would wake an operator without need."""

import asyncio
import json
import shutil
import sys
from functools import partial

from tests.monitoring.prometheus import Prometheus
from tests.ordinary_day.day import Day
from tests.ordinary_day.judge import (
    DELAY,
    RECEIVER_DOWN,
    RENEWAL,
    RESTART,
    STARVATION,
    UNTRUSTED_CLIENT,
)
from tests.ordinary_day.production import coordinator

INTERVAL_S = 5
PENDING = {
    "MemberDown": (RESTART, STARVATION),
    "MembersDisconnected": (RESTART,),
    "NoLeader": (RESTART, STARVATION),
    "WebhooksFail": (RECEIVER_DOWN,),
    "CertificateReloadFails": (RENEWAL,),
}
"""The triggers during which an alert may be pending. The expression of any other alert must never hold."""
OVERLOAD = ("Busy", "Stalls", "SlowDisk", "SlowWrites", "MemberSick")
"""These alerts are right if the test's own machine has been starved."""
WARNINGS = {
    "majority": (RESTART, STARVATION),
    "members": (RESTART, STARVATION),
    "addresses": (RESTART, STARVATION),
    "troubles": (STARVATION,),
    "disk-latency": (STARVATION,),
    "expiry": (DELAY, STARVATION),
    "certificates": (RENEWAL,),
    "authorities": (UNTRUSTED_CLIENT,),
}
"""The triggers during which a check of `doctor` may fail. While a member is stopped, it has to say so."""
BRIEF = (
    *(f"service {name} has no" for name in ("reports", "shop", "thumbnails")),
    "QUOTA_EXCEEDED",
)
"""These services are down for a few seconds, and a quota refuses a few sessions. That must not fire an alert."""
REAL = (
    "service printer ",
    "service workers ",
    "/queues/shop.backlog/",
    "/services/shop/",
    "user lab ",
    "for sessions refuses",
)
"""Events really take these services down for a long time, and fill the quotas of these prefixes and users."""


async def read_alerts(day: Day, prometheus: Prometheus) -> None:
    judge = day.judge
    for name, alerts in (await asyncio.to_thread(prometheus.alerts)).items():
        for alert in alerts:
            summary = alert["annotations"]["summary"]
            judge.note(f"{name} is {alert['state']}: {summary}")
            ends = judge.deadline(judge.last(*PENDING.get(name, ())), 3 * INTERVAL_S)
            brief = judge.clock.now <= ends or any(each in summary for each in BRIEF)
            judge.require(
                (alert["state"] == "pending" and brief)
                or (name in OVERLOAD and judge.last(STARVATION) > 0)
                or any(each in summary for each in REAL),
                f"the alert {name} is {alert['state']}",
                summary,
            )


async def run_doctor(day: Day) -> None:
    judge, began = day.judge, day.judge.clock.now
    words = "-m", "coordctl", "doctor", "-o", "json", *day.production.options("root")
    process = await asyncio.create_subprocess_exec(
        sys.executable, *words, stdout=asyncio.subprocess.PIPE
    )
    for found in json.loads((await process.communicate())[0])["findings"]:
        check, problem = found["check"], found["problem"]
        judge.note(f"doctor: {found['severity']}: {problem}")
        judge.require(
            found["severity"] == "info"
            or began <= judge.deadline(judge.last(*WARNINGS.get(check, ())), 0)
            or any(each in problem for each in REAL),
            f"the check {check} of doctor fails",
            problem,
        )


async def watch(day: Day) -> None:
    admin = day.production.setup / "admin"
    await coordinator("certs", "user", admin, "prometheus")
    folder = shutil.copytree(admin, day.production.folder / "prometheus")
    prometheus = day.enter_context(Prometheus(folder, day.production.endpoints, INTERVAL_S))
    await asyncio.to_thread(prometheus.start)
    day.every(INTERVAL_S / 2, "Prometheus", partial(read_alerts, day, prometheus))
    day.every(INTERVAL_S, "doctor", partial(run_doctor, day), RESTART)
