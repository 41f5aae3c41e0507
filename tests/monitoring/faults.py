"""The real fault of each alert. A function causes it, awaits its alerts, and repairs it."""

import os
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from click.testing import CliRunner
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from coordinator.cli import main as coordinator
from coordinator.tools.certs import authority
from coordinator_client import TtlCheck, connect, errors
from tests.cluster.registrants import HOST
from tests.monitoring.rules import PANELS
from tests.monitoring.watched import CONNECTIONS, STATE_BYTES, Site
from tests.support.waiting import wait_until

FAULTS: dict[Callable[[Site], None], set[str]] = {}


def raises(names: str):
    def add(fault):
        FAULTS[fault] = set(names.split())
        return fault

    return add


@contextmanager
def program(site: Site, *lines: str) -> Iterator[subprocess.Popen]:
    """Runs a client that executes these lines, and waits. After the block, it is killed."""
    start = f"from coordinator_client import *; client = connect({site.cluster.endpoints}, tls=Tls.from_environment())"
    command = [sys.executable, "-uc", "\n".join((start, *lines, "print(); input()"))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            yield process
        finally:
            process.kill()


@raises("ServiceDead SessionsExpire")
def programs_crash(site: Site) -> None:
    sessions = "held = [client.session(ttl_s=3).__enter__() for _ in range(100)]"
    with program(site, sessions, f"up = client.register('shop', '{HOST}', 1, ttl_s=3).__enter__()"):
        assert not site.doctor("services")
    site.expect("SessionsExpire")
    site.expect("ServiceDead", saying="shop")
    site.diagnosed("services", "info: The service shop has lost")
    site.cluster.ctl("dismiss", "shop")
    wait_until(lambda: not site.doctor("services"))


@raises("ServiceDown")
def a_check_fails(site: Site) -> None:
    with site.shop.register("shop", HOST, 1, checks={"db": TtlCheck(ttl_s=600)}) as instance:
        instance.report("db", "critical")
        site.expect("ServiceDown", saying="shop")
        site.diagnosed("services", "shop has had no healthy instance")
        instance.report("db")
        site.wait_resolved({"ServiceDown"})


@raises("WebhooksFail WebhooksGone")
def a_receiver_fails(site: Site) -> None:
    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(status)
            self.end_headers()

    with HTTPServer((HOST, 0), Receiver) as server, ExitStack() as stack:
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        status = 500
        id = site.shop.create_webhook(f"http://{HOST}:{server.server_port}/", prefix="/shop/").id
        stack.callback(site.shop.delete_webhook, id)
        site.expect("WebhooksFail", site.write, id)
        site.diagnosed("webhooks", f"{id} of the user shop has been failing")
        status = 410
        site.expect("WebhooksGone", saying=id)
        site.diagnosed("webhooks", f"info: The webhook {id} of the user shop is paused")
        status = 204
        site.cluster.ctl("webhook", "resume", id)
        site.wait_resolved({"WebhooksFail", "WebhooksGone"})
        wait_until(lambda: not site.doctor("webhooks"))


@raises("QuotaNearlyUsed QuotaExceeded WritesFail")
def a_team_reaches_its_quota(site: Site) -> None:
    site.root.set_quota(prefix="/shop/few/", keys=1)
    site.shop.put("/shop/few/1")
    site.expect("QuotaNearlyUsed", saying="a prefix, which `coordctl doctor` names, uses 100%")
    for _ in range(10):
        with pytest.raises(errors.LimitExceeded):
            site.shop.put("/shop/few/2")
    site.expect("WritesFail", saying="QUOTA_EXCEEDED")
    site.expect("QuotaExceeded", saying="`coordctl doctor` names its prefix")
    site.diagnosed("quotas", "The user shop was refused")
    site.root.set_quota(prefix="/shop/few/", keys=100)


@raises("ShareNearlyUsed ShareExceeded StateNearlyFull Alarm")
def the_state_fills(site: Site) -> None:
    def add(client, percent: int) -> None:
        for _ in range(percent):
            client.put("/shop/large/", bytes(STATE_BYTES // 100), sequence=True)

    add(site.shop, 74)
    site.expect("ShareNearlyUsed", saying="a user, whom `coordctl doctor` names, uses 9")
    site.diagnosed("quotas", "warning: The user shop is close to its fair share")
    with pytest.raises(errors.LimitExceeded):
        add(site.shop, 10)
    site.expect("ShareExceeded")
    site.expect("StateNearlyFull Alarm", lambda: add(site.root, 5))
    site.root.delete("/shop/large/", prefix=True)


@raises("SlowWatchers SlowSubscribers")
def a_reader_hangs(site: Site) -> None:
    def flood() -> None:
        for _ in range(20):
            site.root.put("/news", bytes(100_000))
            site.root.publish("news", bytes(100_000))

    follow = "held = client.watch('/news').__enter__(), client.subscribe('news').__enter__()"
    with program(site, follow) as reader:
        reader.send_signal(signal.SIGSTOP)
        site.expect("SlowWatchers SlowSubscribers", flood)


@raises("ConnectionsRefused OpenFiles")
def a_client_leaks_connections(site: Site) -> None:
    node, files = site.cluster.nodes[0], resource.RLIMIT_NOFILE
    with ExitStack() as leaked:

        def leak() -> None:
            for _ in range(CONNECTIONS // 5):
                client = connect(node.client, tls=site.cluster.tls(), timeout_s=2)
                leaked.enter_context(client).get("/shop/orders")

        site.expect("ConnectionsRefused", leak)
        before = resource.prlimit(node.pid, files)
        leaked.callback(resource.prlimit, node.pid, files, before)
        resource.prlimit(node.pid, files, (len(os.listdir(f"/proc/{node.pid}/fd")) + 10, before[1]))
        site.expect("OpenFiles")


@raises("CertificateExpires CertificateExpiresToday CertificateReloadFails")
def a_renewal_is_late_and_botched(site: Site) -> None:
    file, now = site.files(1) / "node-n1.pem", datetime.now(UTC)
    sound = file.read_bytes()
    old = x509.load_pem_x509_certificate(sound)
    key = serialization.load_pem_private_key((site.cluster.admin / "ca.key").read_bytes(), None)
    validity = now - timedelta(days=300), now + timedelta(hours=5)
    ending = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), 7, *validity, [*old.extensions]
    )
    file.write_bytes(ending.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
    site.expect("CertificateExpires CertificateExpiresToday")
    file.write_bytes(sound[:100])
    site.expect("CertificateReloadFails")
    file.write_bytes(sound)


@raises("ClientCertificatesEnd")
def a_program_has_an_old_certificate(site: Site) -> None:
    cluster = site.cluster
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(authority, "now", lambda: datetime.now(UTC) - timedelta(days=360))
        cluster.add_user("forgotten")
    with connect(cluster.endpoints[0], tls=cluster.tls("forgotten"), timeout_s=60) as program:
        program.auth_status()
        site.expect("ClientCertificatesEnd")
    CliRunner().invoke(coordinator, ["certs", "renew", str(cluster.admin), "forgotten"])
    with connect(cluster.endpoints[0], tls=cluster.tls("forgotten"), timeout_s=60) as program:
        program.auth_status()


@raises("BackupOld BackupFails")
def the_folder_for_backups_vanishes(site: Site) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COORDINATOR_TIMING_BACKUP_INTERVAL_MS", "8000")
        site.cluster.restart(1)
    site.wait_resolved({"BackupOld", "BackupFails"})
    folder = site.files(1) / "backups"
    away = folder.rename(folder.with_name("unmounted"))
    site.expect("BackupOld BackupFails")
    away.rename(folder)
    site.wait_resolved({"BackupOld", "BackupFails"})
    site.cluster.restart(1)


@raises("DiskNearlyFull MemberSick MemberBehind")
def a_disk_fills(site: Site) -> None:
    with site.trouble("low", site.follower()):
        site.expect("MemberSick", site.write, "disk-low")
        site.expect("DiskNearlyFull MemberBehind", site.write)
        assert (
            len(site.prometheus.query(dict(PANELS)["Lag"].replace("$job", "coordinator") + " > 10"))
            == 1
        )


@raises("SlowDisk SlowWrites")
def all_disks_are_slow(site: Site) -> None:
    with site.trouble("slow", 1, 2, 3), ThreadPoolExecutor(4) as writers:
        site.expect(
            "SlowDisk SlowWrites", lambda: wait([writers.submit(site.write) for _ in range(12)])
        )


@raises("Busy Stalls")
def a_node_is_throttled(site: Site) -> None:
    def throttle() -> None:
        site.cluster.pause(number)
        time.sleep(0.3)
        site.cluster.resume(number)

    number = site.follower()
    with site.shop.session():
        site.expect("Busy Stalls", throttle, site.cluster.endpoints[number - 1])


@raises("LeaderChanges")
def leaders_keep_freezing(site: Site) -> None:
    def freeze() -> None:
        leader = site.cluster.leader()
        site.cluster.pause(leader)
        site.cluster.leader()
        site.cluster.resume(leader)

    site.expect("LeaderChanges", freeze)


@raises("ClockDiffers WriteTimeAhead")
def clocks_jump(site: Site) -> None:
    def stamped_ahead() -> bool:
        site.root.put("/time")
        return max(each.time for each in site.root.history("/time")).timestamp() > time.time() + 60

    with site.trouble("ahead", 1):
        site.expect("ClockDiffers")
    with site.trouble("ahead", 1, 2, 3):
        wait_until(stamped_ahead, poll_s=0.5)
        # The clocks are corrected while no leader can write, and so set the time back.
        with site.trouble("hangs", 1, 2, 3):
            site.expect("WriteTimeAhead")


@raises("MemberDown MembersDisconnected NoLeader Down")
def the_nodes_die(site: Site) -> None:
    for number, alerts in enumerate(("MemberDown MembersDisconnected", "NoLeader", "Down"), 1):
        assert "Down" not in site.prometheus.alerts()
        site.cluster.kill(number)
        site.expect(alerts)
    wait_until(lambda: site.prometheus.alerts()["Down"][0]["state"] == "firing", 60, poll_s=1)
    site.cluster.start()


@raises("TargetsMissing")
def the_targets_vanish(site: Site) -> None:
    site.prometheus.scrape([])
    site.expect("TargetsMissing")
    site.prometheus.scrape(site.cluster.endpoints)
