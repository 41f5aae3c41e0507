"""Tests how `coordctl doctor`, `coordctl status` and the HTTP API report the faults of an in-process cluster.

Faults of machines, such as wrong clocks and slow disks, are tested in tests/cluster/test_doctor.py.
"""

import asyncio
import http.client
import json
import socket
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner, Result
from structlog.testing import capture_logs

from coordctl.commands import root
from coordctl.http_api import HttpApi
from coordinator.api import cluster as cluster_api
from coordinator.consensus.encryption import PeerTls
from coordinator.consensus.interface import Condition, Incident
from coordinator.features.doctor import addresses, gateway
from coordinator.metrics.measures import BackupStatus
from coordinator.net.encryption import Encryption
from coordinator.node.messages import ProgressQuestion, decode_message, encode_message
from coordinator.server.server import certificates_of
from coordinator.settings.core import Limits
from coordinator.state.commands import (
    DigestCheck,
    Put,
    SetAlarm,
    Write,
    encode_bundle,
    encode_proposal,
)
from coordinator.state.digest import DIGEST_VERSION
from coordinator.state.model import RaisedAlarm
from coordinator_client import Client, connect, errors
from coordinator_common import names
from coordinator_common.diagnosis import documents, rules
from coordinator_common.diagnosis.facts import Certificate, LargeRange, SkippedKey
from tests.support.company import ENDING, FUTURE, Issued, install
from tests.support.hosting import Hosted, listed
from tests.support.waiting import soon, wait_until
from tests.unit.client.stage import StageThread

pytestmark = pytest.mark.ci

WAIT_S = 20
DAY_S = 86_400


class ExaminedCluster:
    """The members `a`, `b` and `c`. Member `a` leads, takes backups, and serves the HTTP API."""

    def __init__(self, stage: StageThread) -> None:
        self.stage, self.bus = stage, stage.stage.bus
        self.a, self.b, self.c = self.bus.nodes
        for number, endpoint in enumerate(stage.endpoints, 1):
            self.advertise(number, endpoint)
            self.bus.nodes[number - 1]._started_at -= rules.CONNECTING_S
        self.a.measures.backups = BackupStatus(3600, time.time())

        async def host() -> Hosted:
            return await Hosted(self.a, *listed("HTTP API", "doctor")).__aenter__()

        self.hosted = stage.run(host)

    def advertise(self, number: int, address: str) -> None:
        self.bus.addresses[number] = self.bus.nodes[number - 1]._client_address = address

    def do(self, action: Callable[[], object]) -> None:
        """Calls a function on the event loop of the members, and awaits its result."""

        async def run() -> None:
            if asyncio.iscoroutine(result := action()):
                await result
            await self.bus.settle()

        self.stage.run(run)

    def cut_off(self, number: int) -> None:
        self.bus.cut |= {pair for n in {1, 2, 3} - {number} for pair in ((n, number), (number, n))}

    def kill(self, number: int) -> None:
        self.cut_off(number)
        self.stage.stop_front(number - 1)

    def client(self, **options: Any) -> Client:
        return connect(self.stage.endpoints, timeout_s=WAIT_S, numbered_writes=False, **options)

    def run(self, *arguments: str, code: int = 0) -> Result:
        shared = ("--endpoints", self.stage.addresses, "--timeout", str(WAIT_S))
        done = CliRunner(catch_exceptions=False).invoke(root, (*shared, *arguments))
        assert done.exit_code == code, done.output
        return done

    def json(self, *arguments: str, code: int = 0) -> Any:
        return json.loads(self.run("-o", "json", *arguments, code=code).stdout)

    def over_http(self) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self.hosted.port, timeout=WAIT_S)
        try:
            connection.request("GET", "/api/v1/cluster/findings")
            return json.load(connection.getresponse())
        finally:
            connection.close()

    def finds(self, code: int, *expected: str) -> str:
        """Checks that the command and the HTTP API have these findings, and no others; returns their text."""
        by_command, over_http = self.json("doctor", code=code), self.over_http()
        assert brief(by_command) == brief(over_http) == list(expected)
        assert by_command["status"] == over_http["status"] == ("ok", "warning", "critical")[code]
        assert all(each["advice"] for each in by_command["findings"])
        return " ".join(f"{each['problem']} {each['advice']}" for each in by_command["findings"])


def brief(diagnosis: Any) -> list[str]:
    return [f"{f['severity']} {f['check']} {f['member']}".strip() for f in diagnosis["findings"]]


@pytest.fixture
def examined(monkeypatch: pytest.MonkeyPatch) -> Iterator[ExaminedCluster]:
    for module, name in (
        (cluster_api, "EXAMINE_S"),
        (gateway, "EXAMINE_S"),
        (addresses, "CONNECT_S"),
    ):
        monkeypatch.setattr(module, name, WAIT_S)
    # Capture the members' logs, which would otherwise end up in the command's output.
    with capture_logs(), StageThread(Limits(state_size_bytes_max=1_000_000), users=True) as stage:
        examined = ExaminedCluster(stage)
        yield examined
        stage.run(examined.hosted.__aexit__)


def test_a_healthy_cluster(examined: ExaminedCluster) -> None:
    examined.finds(0)
    assert examined.run("doctor").stdout == "OK: 26 of 26 checks passed\n"
    header, first, *others = map(str.split, examined.run("status", "--digest").stdout.splitlines())
    released = "NAME ENDPOINT ROLE TERM REVISION APPLIED KEYS SESSIONS DIGEST"
    assert " ".join(header) == f"{released} VERSION FORMAT" and len(others) == 2
    assert first[:3] == ["a", examined.stage.endpoints[0], "leader"]
    assert first[-3:] == [examined.a.state.digest(), examined.a.vitals().version, "6"]
    shown = examined.json("status")
    a, b, _ = shown["members"]
    assert shown["majority"] is True and a["cluster_id"] == str(examined.a.state.cluster_id)
    assert (a["format"], a["format_max"], a["format_held"]) == (6, 6, False)
    assert a["backup_time"] and b["backup_time"] is None and a["certificate_expiry"] is None


def test_dead_members_and_a_lost_majority(examined: ExaminedCluster) -> None:
    examined.kill(3)
    assert "member replace c" in examined.finds(1, "warning majority", "warning members c")
    rows = examined.run("status").stdout.splitlines()
    assert rows[3].split() == ["c", examined.stage.endpoints[2], "unavailable"]
    assert rows[5].startswith("WARNING: c is down")
    # The leader has not noticed yet.
    examined.kill(2)
    text = examined.finds(2, "critical majority", "warning members b", "warning members c")
    assert "only 1 of 3 voters" in text and "Start b and c" in text
    assert "member replace" not in text and "once a majority is back" in text
    assert "CRITICAL: There is no majority" in examined.run("status").stdout
    shown = examined.json("status")
    assert shown["majority"] is False
    assert shown["members"][1].keys() == {"endpoint", "name", "error"}
    first_line = examined.run("doctor", code=2).stdout.splitlines()[0]
    assert first_line == "CRITICAL: 24 of 26 checks passed; see majority, members"


def test_a_member_whose_address_is_not_known_has_a_row(examined: ExaminedCluster) -> None:
    examined.kill(3)
    examined.bus.addresses.clear()
    rows = [row.split()[:3] for row in examined.run("status").stdout.splitlines()]
    assert rows[2:4] == [["b", examined.stage.endpoints[1], "follower"], ["c", "-", "unavailable"]]


def test_no_leader(examined: ExaminedCluster) -> None:
    examined.stage.elect(None)
    assert "There is no leader" in examined.finds(2, "critical majority")


def test_no_leader_because_journals_are_shortened(examined: ExaminedCluster) -> None:
    examined.stage.elect(None)
    for member in examined.bus.members[1:]:
        member.sick = Condition(catching_up=True)
    text = examined.finds(2, "critical majority", "warning troubles b", "warning troubles c")
    assert "b and c can't lead" in text and "check the connections" not in text


def test_a_follower_is_not_blamed_for_the_damaged_snapshot_of_its_leader(
    examined: ExaminedCluster,
) -> None:
    examined.bus.members[0].sick = Condition(0.0, snapshot_damaged=True)
    own = examined.c._health.polls._vitals
    examined.c._health.polls._vitals = lambda: msgspec.structs.replace(own(), trouble="behind")
    assert "The snapshot of a is damaged" in examined.finds(1, "warning troubles a")


def test_a_member_that_stopped_for_a_fork_is_not_to_be_started(examined: ExaminedCluster) -> None:
    examined.kill(3)
    fork = Incident("forked-history", 3, "c has stopped")
    examined.bus.members[0].sick = Condition(0.0, incidents=(fork,))
    text = examined.finds(2, "critical integrity c", "warning majority")
    assert "Keep its data folder" in text and "member replace" not in text


def test_a_member_that_knows_a_newer_format(examined: ExaminedCluster) -> None:
    own = examined.c._health.polls._vitals

    def newer(*arguments: Any) -> Any:
        return msgspec.structs.replace(own(*arguments), format_max=99, format_held=held)

    held = False
    assert examined.run("upgrade", "finalize").stdout.startswith("the cluster uses format")
    examined.c._health.polls._vitals = newer
    found = examined.finds(1, "warning versions")
    assert "with formats up to 99 on c" in found and "hold_format" in found
    held = True
    assert "hold_format" not in examined.finds(1, "warning versions")
    assert "upgrade a, b, then finalize" in examined.run("upgrade", "finalize", code=1).stderr


@pytest.mark.parametrize("silent", [True, False])
@pytest.mark.parametrize("command", ["doctor", "status", "get /a", "put /a b"])
def test_commands_name_a_fault_of_their_own_resolver(monkeypatch, command, silent):
    ended, host = threading.Event(), f"{command[:3]}-{silent:d}.test"

    def look_up(*_):
        ended.wait(WAIT_S * silent)
        raise socket.gaierror(socket.EAI_AGAIN, "no name server answers")

    monkeypatch.setattr(names, "look_up", look_up)
    done = CliRunner().invoke(root, f"--endpoints {host}:1 --timeout 0.2 {command}")
    ended.set()
    assert done.exit_code == (2 if command == "doctor" else 4)
    assert f"DNS resolution failed for {host}" in done.output
    assert command != "doctor" or "this machine's name servers" in done.output


def test_no_node_answers(examined: ExaminedCluster) -> None:
    for number in (1, 2, 3):
        examined.kill(number)
    (finding,) = examined.json("doctor", "--timeout", "0.2", code=2)["findings"]
    assert finding["problem"].startswith("No node answers")
    assert finding["advice"].startswith("Start the nodes")
    done = examined.run("status", "--timeout", "0.2", code=4)
    assert done.stdout.splitlines()[1].split() == [examined.stage.endpoints[0], "unavailable"]
    assert len(done.stderr.splitlines()) == 3


def test_the_command_sees_past_a_node_that_is_cut_off(examined: ExaminedCluster) -> None:
    examined.cut_off(1)
    examined.stage.elect(1)
    examined.bus.members[0].belief = (1, None)
    found = examined.json("doctor", code=1)
    assert brief(found) == ["warning addresses a"] and found["node"] == "b"
    assert found["findings"][0]["problem"] == "a runs, but has no connection to b and c."
    assert examined.json("status")["majority"] is True
    assert examined.over_http()["status"] == "critical"


def test_a_broken_connection_between_followers(examined: ExaminedCluster) -> None:
    examined.bus.cut |= {(2, 3), (3, 2)}
    assert "no connection to c" in examined.finds(1, "warning addresses b")
    examined.c._started_at += 3600
    examined.finds(0)


def test_a_broken_link_of_the_examining_member_is_not_taken_for_a_dead_member(examined):
    examined.bus.cut |= {(1, 2), (2, 1)}
    for found in examined.json("doctor", code=1), examined.over_http():
        assert "warning members b" not in brief(found)
        assert "no connection to b. Both sides reach c" in found["findings"][-1]["problem"]


@pytest.mark.parametrize(
    ("age_s", "status"), [(0.1, "warning"), (9, "critical"), (None, "critical")]
)
def test_a_leader_beyond_a_broken_link_counts_if_another_member_follows_it(age_s, status):
    vitals = partial(rules.Vitals, format=1, uptime_s=60)
    reports = {
        "a": vitals(connected=(3,)),
        "b": None,
        "c": vitals(connected=(1, 2), staleness_s=age_s),
    }
    members = tuple(
        rules.ExaminedMember(id=number, name=name, voter=True, vitals=reports[name])
        for number, name in enumerate(reports, 1)
    )
    assert rules.diagnose(rules.Examination(node="a", members=members), {}).status == status


def test_a_resolver_that_fails(examined):
    examined.b.measures.lookup_fault = lambda: "the lookup of c.test failed"
    examined.stage.stop_front(2)
    text = examined.finds(1, "warning addresses c", "warning resolver b")
    assert "c.test failed" in text and "name servers first" in text


def test_a_time_of_writes_that_is_stuck_in_the_future(
    examined: ExaminedCluster, monkeypatch
) -> None:
    for module in ("state.stamp_time", "node.upkeep.time_correction"):
        monkeypatch.setattr(f"coordinator.{module}.SET_BACK_VERSION", 99)
    monkeypatch.setattr(rules, "SET_BACK_FORMAT", 99)
    future_ms = int((time.time() + 100.5 * DAY_S) * 1000)
    examined.do(lambda: examined.bus.append(encode_bundle([], future_ms)))
    text = examined.finds(1, "warning clocks")
    assert "a time that is 100 days ahead" in text and "coordctl upgrade finalize" in text


def test_an_advertised_address_that_is_closed(examined: ExaminedCluster) -> None:
    examined.stage.stop_front(1)
    examined.b.measures.backups = BackupStatus(60, time.time() - 600)
    text = examined.finds(1, "warning backups b", "warning addresses b")
    assert (
        f"b runs, but can't be reached at its advertised address {examined.stage.endpoints[1]}"
        in text
    )


def test_a_refused_certificate_is_not_blamed_on_the_firewall(
    examined: ExaminedCluster, monkeypatch
) -> None:
    case, unreachable = rules._Case, dict[str, str]()
    monkeypatch.setattr(rules, "_Case", lambda cluster, _: case(cluster, unreachable))
    for why, advice in (
        ("its certificate can't be trusted", "`tls_cert_file`"),
        ("it does not accept the certificate in `--cert`", "`tls_client_ca_file`"),
        ("connection refused", "firewall"),
    ):
        unreachable["b"] = why
        assert advice in examined.finds(1, "warning addresses b")


def test_an_advertised_address_of_another_member(examined: ExaminedCluster) -> None:
    examined.advertise(3, examined.stage.endpoints[0])
    (finding,) = examined.json("doctor", code=1)["findings"]
    assert finding["member"] == "c" and "a answers there" in finding["problem"]


@pytest.mark.parametrize("name", ["a", "c"])
def test_lag(examined: ExaminedCluster, name: str) -> None:
    examined.bus.behind.add("abc".index(name) + 1)
    examined.do(
        lambda: [examined.bus.append(encode_bundle([])) for _ in range(rules.LAG_ENTRIES_MAX)]
    )
    examined.finds(0)
    examined.do(lambda: examined.bus.append(encode_bundle([])))
    assert f"{name} is 1,001 log entries behind" in examined.finds(1, f"warning lag {name}")


def test_a_member_of_which_only_the_status_is_known() -> None:
    whole = rules.Vitals(version="1.0.0", format=5, settings={"consul_prefix": "/consul/"})
    members = tuple(
        rules.ExaminedMember(id=number, name=name, voter=True, vitals=vitals)
        for number, name, vitals in ((1, "a", whole), (2, "b", rules.Vitals(version="1.0.0")))
    )
    found = rules.diagnose(rules.Examination(node="a", leader="a", members=members), {}).findings
    (finding,) = (each for each in found if each.check in ("versions", "settings", "authorities"))
    assert finding.severity == "info" and "were not checked on b" in finding.problem


def test_a_member_of_another_version(examined: ExaminedCluster) -> None:
    def answer(member: int, question: ProgressQuestion) -> None:
        reply = examined.c._health.polls.own(question)
        vitals = reply.vitals and msgspec.structs.replace(reply.vitals, version="9.0.0")
        reply = msgspec.structs.replace(reply, vitals=vitals)
        examined.c._consensus.send(member, encode_message(reply))

    examined.c._receivers[ProgressQuestion] = answer
    found = examined.over_http()
    assert brief(found) == ["warning versions"]
    assert "9.0.0 on c" in found["findings"][0]["problem"]


def test_a_clock_that_is_no_number_is_refused(examined: ExaminedCluster) -> None:
    reply = examined.c._health.polls.own(ProgressQuestion(1, vitals=True))
    vitals = msgspec.structs.replace(reply.vitals, time_s=float("nan"))
    with pytest.raises(ValueError, match="float"):
        decode_message(encode_message(msgspec.structs.replace(reply, vitals=vitals)))


def test_memory(examined: ExaminedCluster) -> None:
    examined.a.measures.memory_limit_bytes = lambda: 8 << 30
    examined.b.measures.memory_limit_bytes = lambda: 256 << 20
    assert "b may use only 256 MiB of memory" in examined.finds(1, "warning memory b")


def test_disk_space(examined: ExaminedCluster) -> None:
    examined.bus.disk_free_bytes[2] = 500 << 20
    examined.do(examined.b._space.look)
    assert "b has only 500 MiB left" in examined.finds(1, "warning disk-space b")
    examined.bus.disk_free_bytes[2] = 1 << 20
    examined.do(examined.b._space.look)
    assert "has dropped out" in examined.finds(1, "warning troubles b")
    examined.bus.disk_free_bytes[3] = 1 << 20
    examined.do(examined.c._space.look)
    assert "refuses writes" in examined.finds(2, "critical disk-space b", "critical disk-space c")
    last = examined.run("status").stdout.splitlines()[-1]
    assert last == "ALARM of a, b, c: the disk of c has 1 MiB left: free some there"
    alarms = examined.json("status")["members"][0]["alarms"]
    assert [(each["kind"], each["member_id"]) for each in alarms] == [("disk", "2"), ("disk", "3")]


def test_a_member_whose_disk_hangs(examined: ExaminedCluster) -> None:
    hanging = Condition(30.0, behind=True, sync_running_s=31.0, overtaken=True)
    examined.bus.members[1].sick = hanging
    examined.do(examined.b.freshness.update)
    found = examined.finds(1, "warning troubles b")
    assert "The disk of b hangs" in found and "30 s old" in found and "returns by itself" in found
    assert "WARNING: The disk of b hangs" in examined.run("status").stdout
    member = examined.json("status")["members"][1]
    assert (member["trouble"], member["staleness_s"]) == ("disk-hangs", 30)
    examined.bus.members[2].sick = hanging
    examined.finds(2, "critical troubles b", "critical troubles c")


def test_the_quota_of_the_state(examined: ExaminedCluster) -> None:
    with examined.client() as client:
        client.put("/large", b"x" * 920_000)
        assert "92 % of its quota" in examined.finds(1, "warning quotas")
    entry = encode_bundle([encode_proposal(9, 1, Write(Put(b"/more", b"x" * 200_000)))])
    examined.do(lambda: examined.bus.append(entry))
    assert "has reached its quota" in examined.finds(2, "critical quotas")


def test_quotas_and_paths_are_shown_to_those_who_may_know_them(examined: ExaminedCluster) -> None:
    examined.b.measures.backups = BackupStatus(60, error="/mnt/secret is full")
    with examined.client(user="root", password="top") as client:
        client.set_quota(prefix="/team/\x1b", keys=1, size_bytes=10_000)
        client.put("/team/\x1b1")
        text = examined.finds(1, "warning quotas", "warning backups b")
        assert "uses 1 of its quota of 1 for `keys`" in text and "/mnt/secret is full" in text
        assert "\x1b" not in examined.run("doctor", code=1).stdout
        for name in ("root", "ann"):
            client.add_user(name, "top")
        client.grant_role("root", "root")
        client.enable_auth()
    assert "secret" not in examined.finds(1, "warning backups b")
    assert brief(examined.json("doctor", "--user", "ann:top", code=1)) == ["warning backups b"]
    assert len(examined.json("doctor", "--user", "root:top", code=1)["findings"]) == 2
    later_s = time.time() + DAY_S
    failing = Certificate(
        setting="tls_cert_file", expires_s=later_s, warn_s=later_s, reload_error="/mnt/secret"
    )
    examined.b.measures.certificates = lambda: [failing]
    assert "secret" not in examined.finds(1, "warning certificates b", "warning backups b")
    assert "password is wrong" in examined.run("doctor", "--user", "root:guess", code=3).stderr
    examined.run("status", "--user", "root:guess", code=4)


def test_large_ranges_are_named_once_and_only_to_root(examined: ExaminedCluster) -> None:
    examined.a.measures.large_ranges = lambda: [
        LargeRange(start="", used=60 << 20, limit=48 << 20, assumed=True)
    ]
    assert "All keys take about 60 MiB" in examined.finds(0, "info large-ranges")
    large = [
        LargeRange(start="/apps/", used=45 << 20, limit=48 << 20),
        LargeRange(start="/jobs/", deleted=True, used=9, limit=10),
    ]
    examined.b.measures.large_ranges = examined.c.measures.large_ranges = lambda: large
    text = examined.finds(1, "warning large-ranges", "warning large-ranges")
    assert "reads the keys from /apps/ on in one call. They take about 45 MiB" in text
    assert "deletes the keys from /jobs/ on in one call. There are 9, and the limit is 10" in text
    with examined.client(user="root", password="top") as client:
        client.add_user("root", "top")
        client.grant_role("root", "root")
        client.enable_auth()
    assert "/apps/" not in examined.finds(1, "warning large-ranges", "warning large-ranges")


def test_skipped_keys_of_registries_are_named_only_to_root(examined: ExaminedCluster) -> None:
    keys = "/system/registries/x", "pay.rpc/1"
    for node in examined.a, examined.b, examined.c:
        node.measures.skipped_keys = lambda: [
            SkippedKey(key=key, reason="it is odd", total=3) for key in keys
        ]
    text = examined.finds(1, *["warning registries"] * 3)
    assert "The entry /system/registries/x has no effect: it is odd." in text
    assert "The key pay.rpc/1 is not in the catalog" in text and "3 in all" in text
    with examined.client(user="root", password="top") as client:
        client.add_user("root", "top")
        client.grant_role("root", "root")
        client.enable_auth()
    assert "odd" not in examined.finds(1, "warning registries")


def test_a_diverged_member(examined: ExaminedCluster) -> None:
    entry = encode_bundle([encode_proposal(9, 1, Write(Put(b"/only/here", b"")))])
    examined.do(lambda: examined.c.state.apply(entry))
    examined.do(lambda: examined.a.propose(DigestCheck(DIGEST_VERSION), soon(WAIT_S)))
    wait_until(lambda: examined.bus.members[2].stopped)
    examined.kill(3)
    text = examined.finds(2, "critical integrity c", "warning majority", "warning members c")
    assert "Don't just restart it" in text


def test_members_that_disagree(examined: ExaminedCluster) -> None:
    for node in (examined.b, examined.c):
        entry = encode_bundle([encode_proposal(9, 1, Write(Put(node.member.name.encode(), b"")))])
        examined.do(lambda node=node, entry=entry: node.state.apply(entry))
    examined.do(lambda: examined.a.propose(DigestCheck(DIGEST_VERSION), soon(WAIT_S)))
    wait_until(examined.a.alarms)
    assert "Stop writing" in examined.finds(2, "critical integrity")


@pytest.mark.parametrize("corrupt", [False, True])
def test_an_alarm_that_an_operator_raised(examined: ExaminedCluster, corrupt: bool) -> None:
    examined.do(lambda: examined.a.propose(SetAlarm(RaisedAlarm(2, corrupt), True), soon(WAIT_S)))
    assert "alarm disarm" in examined.finds(2, "critical integrity b")


def test_certificates(examined: ExaminedCluster) -> None:
    def files(days: float, *settings: str) -> list[Certificate]:
        expires_s = now_s + days * DAY_S
        return [
            Certificate(setting=name, expires_s=expires_s, warn_s=expires_s - 30 * DAY_S)
            for name in settings
        ]

    now_s = time.time()
    examined.a.measures.certificates = lambda: files(300, "tls_cert_file")
    examined.finds(0)
    examined.b.measures.certificates = lambda: files(10, "tls_cert_file", "peer_tls_cert_file")
    text = examined.finds(1, "warning certificates b")
    assert "(`tls_cert_file` and `peer_tls_cert_file`) expires in 10 days" in text
    assert "your company's authority" in text
    examined.c.measures.certificates = lambda: files(-1, "peer_tls_ca_file")
    text = examined.finds(2, "critical certificates c", "warning certificates b")
    assert "The authority of c (`peer_tls_ca_file`) expired on" in text
    rows = examined.run("status").stdout.splitlines()
    assert rows[0].split()[-1] == "EXPIRES" and rows[5].startswith("WARNING: The certificate of b")
    assert rows[2].split()[-1] == time.strftime(
        "%Y-%m-%d", time.gmtime(round(now_s + 10 * DAY_S, 3))
    )


def test_chains_of_a_company(examined: ExaminedCluster, tmp_path: Path) -> None:
    root = Issued("Root CA")
    issuing = Issued("Issuing CA", root)
    own = Issued("n1", issuing)
    encryption = Encryption(*install(tmp_path, [Issued("n1", issuing, FUTURE)], issuing))
    for node in examined.bus.nodes:
        node.measures.certificates = partial(certificates_of, encryption, None)

    def on_all(severity: str) -> list[str]:
        return [f"{severity} certificates {name}" for name in "abc"]

    def change(*trusted: Issued) -> None:
        install(tmp_path, [own], *trusted)
        encryption.renew()

    assert "is not valid before" in examined.finds(2, *on_all("critical"))
    change(issuing)
    examined.finds(0)
    change()
    text = examined.finds(1, *on_all("warning"))
    assert "can't reload `tls_cert_file`" in text and "For `tls_cert_file`, it uses" in text
    change(issuing, root)
    assert "any user, including root" in examined.finds(0, "info authorities")
    assert "revocation lists" in str(examined.json("doctor"))
    # This intermediate belongs to an unrelated root. Advice to trust only the intermediate would lock out all clients.
    change(root, Issued("Leftover CA", Issued("Other root")))
    text = examined.finds(0, "info authorities")
    assert "Leftover CA" in text and "If an intermediate is a leftover, remove it" in text
    change(Issued("Issuing CA", root, ENDING, key_of=issuing))
    assert "The authority 'Issuing CA' of a" in examined.finds(1, *on_all("warning"))
    # Members that trust different links of one chain still accept each other.
    for node, trusted in zip(examined.bus.nodes, (root, issuing, issuing), strict=True):
        tls = PeerTls("n1", *install(tmp_path, [own, issuing], trusted))
        node.measures.certificates = partial(certificates_of, None, tls)
    examined.finds(1, "warning authorities")


def test_a_short_serial_number_is_revoked_with_a_note(
    examined: ExaminedCluster, tmp_path: Path
) -> None:
    root = Issued("Root CA")
    encryption = Encryption(*install(tmp_path, [Issued("n1", root)], root))
    for node in examined.bus.nodes:
        node.measures.certificates = partial(certificates_of, encryption, None)
        node.measures.revocations_revision = lambda: 1_000_000
    said = examined.run("cert", "revoke", "--serial", "10:00", "--serial", "AB" * 16).stderr
    assert said.count("note:") == 1 and "1000 revokes only users and members" in said


def test_backups(examined: ExaminedCluster) -> None:
    examined.a.measures.backups = None
    assert "No member takes scheduled backups" in examined.finds(0, "info backups")
    examined.a.measures.backups = BackupStatus(3600)
    examined.finds(0)
    examined.a.measures.backups.newest_s = time.time() - 3 * 3600
    assert "a has taken no backup for 3 hours" in examined.finds(1, "warning backups a")


def test_settings_and_authorities_that_differ(examined: ExaminedCluster) -> None:
    def trust(node: Any, signer: str, *trusted: str, revoked: bool = False) -> None:
        later = time.time() + 100 * DAY_S
        node.measures.certificates = lambda: [
            Certificate(
                setting="peer_tls_cert_file",
                expires_s=later,
                warn_s=later,
                authorities=(signer,),
                id="1F",
                revoked=revoked,
            ),
            Certificate(
                setting="peer_tls_ca_file", expires_s=later, warn_s=later, authorities=trusted
            ),
        ]

    for node in examined.bus.nodes:
        trust(node, "old", "old")
    for node in (examined.a, examined.b):
        node.measures.settings = {"consul_prefix": "/consul/"}
    examined.finds(0)
    examined.c.measures.settings = {"consul_prefix": "/kv/", "zookeeper_prefix": "/zk"}
    assert "/consul/ on a and b; /kv/ on c" in examined.finds(1, "warning settings")
    examined.c.measures.settings = examined.a.measures.settings
    trust(examined.a, "old", "old", "new")
    assert "old on b and c; old, new on a" in examined.finds(1, "warning authorities")
    trust(examined.a, "new", "old", "new")
    assert "unknown to b and c" in examined.finds(
        2, "critical authorities a", "warning authorities"
    )
    for node in (examined.b, examined.c):
        trust(node, "old", "old", "new")
    assert "of new on b and c yet" in examined.finds(0, "info authorities")
    for node in examined.bus.nodes:
        trust(node, "new", "new", revoked=node is examined.b)
    assert "is revoked" in examined.finds(2, "critical authorities b")


def test_doctor_is_silent_where_the_client_port_serves_only_grpc(
    examined: ExaminedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits_s = []

    def refuse(api: HttpApi, endpoint: str, path: str, timeout_s: float) -> None:
        waits_s.append(timeout_s)
        raise errors.Unavailable("the request was broken off")

    monkeypatch.setattr(HttpApi, "get_once", refuse)
    monkeypatch.setattr(documents, "WAIT_S", 2 * WAIT_S)
    done = examined.run("-o", "json", "doctor")
    assert done.stderr == "" and "documents" not in json.loads(done.stdout)["checks"]
    assert waits_s == [WAIT_S]
