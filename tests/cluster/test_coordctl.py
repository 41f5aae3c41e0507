"""The output and exit codes of coordctl with a real cluster."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from coordinator.tools.localcluster.launch import identity
from coordinator_client import ChangeType, Client, Put, RequestRefused, connect
from tests.cluster.harness import Cluster, wait_until
from tests.cluster.shell import Shell
from tests.support.commands import Commands
from tests.support.hosts import HOST
from tests.support.ports import NOWHERE

pytestmark = pytest.mark.ci


def lines_of(running: subprocess.Popen[str]) -> Iterator[str]:
    assert running.stdout is not None
    return (line.rstrip("\n") for line in running.stdout)


@pytest.fixture(scope="module")
def shell(shared_cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    with Commands(tmp_path_factory.mktemp("commands"), "coordctl") as commands:
        yield Shell(",".join(shared_cluster.endpoints), commands.folder / "coordctl")


@pytest.fixture
def client(shared_cluster: Cluster) -> Iterator[Client]:
    with connect(shared_cluster.endpoints, timeout_s=60) as client:
        yield client


def test_keys_as_text(shell: Shell) -> None:
    assert shell.text("put", "/k/a", "one").startswith("/k/a  revision ")
    assert shell.text("get", "/k/a") == "one\n"
    assert shell.text("get", "/k/a", "--no-newline") == "one"
    assert "was one" in shell.text("put", "/k/a", "two", "--prev")
    shell.run("put", "/k/b/c", stdin=b"\x00\xff")
    assert shell.run("get", "/k/b/c", "--no-newline").stdout_bytes == b"\x00\xff"
    assert shell.text("ls", "/k") == "a\nb\n"
    shown = shell.text("get", "/k/", "--prefix").splitlines()
    assert shown[0].split() == ["KEY", "VALUE", "REVISION", "VERSION", "SESSION"]
    assert shown[1].split()[:2] == ["/k/a", "two"]
    assert shown[2].split()[:2] == ["/k/b/c", "\\x00\\xff"]
    assert shell.text("del", "/k/", "--prefix").startswith("deleted 2  revision ")


def test_keys_that_are_not_text(shell: Shell) -> None:
    key = os.fsdecode(b"/raw\xff")
    assert shell.run_program("put", key, os.fsdecode(b"\xfe\n")).startswith(
        r"$'/raw\xff'  revision "
    )
    assert shell.run("get", key, "--no-newline").stdout_bytes == b"\xfe\n"
    assert shell.json("get", key)["key_base64"] == "L3Jhd/8="
    assert r"no key $'/rawx\xfe'" in shell.run("get", os.fsdecode(b"/rawx\xfe"), code=3).stderr
    assert shell.run_program("del", key).startswith("deleted 1  revision ")


def wrote_to(running: subprocess.Popen[str], client: Client) -> bool:
    """Makes a change, which a watch prints; returns whether this ended the watch."""
    client.put("/pipe/w", b"x")
    return running.poll() is not None


def test_a_reader_that_closes_the_pipe_is_no_failure(shell: Shell, client: Client) -> None:
    client.put("/pipe/big", b"x" * 500_000)
    for arguments in (
        ("get", "/pipe/big"),
        ("get", "/pipe/", "--prefix", "-o", "json"),
        ("watch", "/pipe/", "--prefix"),
    ):
        with shell.running(*arguments) as running:
            assert running.stdout is not None
            running.stdout.close()
            if arguments[0] == "watch":
                wait_until(lambda: wrote_to(running, client), 20, lambda: "it goes on")
            assert running.wait(20) == 0
            running.stdout = None


def test_keys_as_json(shell: Shell) -> None:
    first = shell.json("put", "/j/a", "one")
    assert first == {"key": "/j/a", "revision": first["revision"], "prev": None}
    kv = {
        "key": "/j/a",
        "value": "one",
        "create_revision": first["revision"],
        "mod_revision": first["revision"],
        "version": 1,
        "session": None,
    }
    assert shell.json("get", "/j/a") == kv
    second = shell.json("put", "/j/a", "two", "--prev")
    assert second["prev"] == kv
    assert shell.json("get", "/j/a", "--revision", str(first["revision"])) == kv
    shell.run("put", "/j/b", stdin=b"\xff")
    page = shell.json("get", "/j/", "--prefix", "--limit", "1")
    assert (page["count"], page["more"], len(page["kvs"])) == (2, True, 1)
    assert shell.json("get", "/j/b")["value_base64"] == "/w=="
    assert shell.json("ls", "/j") == {"path": "/j", "children": ["a", "b"]}
    numbered = shell.json("put", "/j/n-", "x", "--sequence")
    assert numbered["key"] == "/j/n-0000000000"
    deleted = shell.json("del", "/j/a", "--prev")
    assert deleted["deleted"] == 1
    assert deleted["prevs"][0]["value"] == "two"


def test_missing_keys_are_exit_code_3(shell: Shell) -> None:
    assert "no key /nothing" in shell.run("get", "/nothing", code=3).stderr
    shell.run("get", "/nothing/", "--prefix", code=3)
    assert shell.json("del", "/nothing", code=3)["deleted"] == 0
    shell.run("session", "close", "12345", code=3)
    shell.run("put", "/x", "y", "--session", "12345", code=3)
    shell.run("services", "nobody", code=3)
    assert shell.text("ls", "/nothing") == ""


@pytest.mark.parametrize(
    "arguments",
    [
        ["get"],
        ["dance"],
        ["put", "", "x"],
        ["get", "/a", "-o", "yaml"],
        ["get", "/a", "--endpoints", "here"],
        ["session", "open", "--metadata", "novalue"],
        ["session", "open", "--ttl", "0.001"],
        ["register", "bad/name", "--address", "10.0.0.1", "--port", "80"],
        ["services", "--count", "1"],
        ["put", "/large", "x" * 100_000, "--session", "-1"],
    ],
    ids=lambda arguments: " ".join(arguments)[:30],
)
def test_wrong_usage_is_exit_code_2(shell: Shell, arguments: list[str]) -> None:
    assert shell.run(*arguments, code=2).stderr


def test_errors_about_the_ttl_are_in_seconds(shell: Shell) -> None:
    stderr = shell.run("session", "open", "--ttl", "0.001", code=2).stderr
    assert stderr == "coordctl: --ttl must be from 0.5 to 86400 seconds\n"
    stderr = shell.run("session", "open", "--ttl", "1", "--grace", "2", code=2).stderr
    assert stderr == "coordctl: --grace must be from 0 to --ttl seconds\n"


def test_an_unreachable_cluster_is_exit_code_4(shell: Shell) -> None:
    shell.run("get", "/a", "--endpoints", NOWHERE, "--timeout", "0.5", code=4)
    shell.run("put", "/a", "b", "--endpoints", NOWHERE, "--timeout", "0.5", code=4)
    answer = shell.json("status", "--endpoints", NOWHERE, "--timeout", "0.5", code=4)
    assert answer["members"][0]["endpoint"] == NOWHERE
    assert answer["members"][0]["error"]


def test_compacted_history_is_exit_code_1(shell: Shell, client: Client) -> None:
    client.put("/old", "1")
    client.compact(client.put("/old", "2").revision)
    shell.run("get", "/old", "--revision", "1", code=1)


def test_txn(shell: Shell, tmp_path: Path) -> None:
    document = {
        "compares": [{"key": "/t/lock", "exists": False}],
        "success": [{"put": {"key": "/t/lock", "value": "mine"}}, {"range": {"prefix": "/t/"}}],
        "failure": [{"get": {"key": "/t/lock"}}],
    }
    file = tmp_path / "txn.json"
    file.write_text(json.dumps(document))
    first = shell.json("txn", str(file))
    assert first["succeeded"] is True
    assert first["responses"][0]["put"]["key"] == "/t/lock"
    assert first["responses"][1]["range"]["kvs"][0]["value"] == "mine"
    second = shell.json("txn", stdin=file.read_bytes())
    assert second["succeeded"] is False
    assert second["responses"][0]["get"]["value"] == "mine"
    assert shell.text("txn", str(file)).splitlines()[1:] == ["mine"]
    lock = {"key": "/t/lock"}
    file.write_text(
        json.dumps({"success": [{"txn": {"success": [{"delete": lock}]}}, {"get": lock}]})
    )
    lines = [line.split("  revision ")[0] for line in shell.text("txn", str(file)).splitlines()]
    assert lines == ["success", "success", "deleted 1", "(no such key)"]
    refused = shell.run("txn", stdin=b'{"success": [{"swap": 1}]}', code=2)
    assert "success[0].swap: there is no such operation" in refused.stderr


def test_watch(shell: Shell, client: Client) -> None:
    client.put("/w/a", "1")
    revision = client.put("/w/b", "2").revision
    with shell.running("watch", "/w/", "--prefix", "--snapshot", "-o", "json") as watching:
        documents = map(json.loads, lines_of(watching))
        snapshot = next(documents)
        assert snapshot["revision"] == revision
        assert [kv["key"] for kv in snapshot["snapshot"]] == ["/w/a", "/w/b"]
        both = client.txn().then(Put("/w/a", "3"), Put("/w/c", "4")).commit().revision
        batch = next(documents)
        assert batch["revision"] == both
        assert [event["key"] for event in batch["events"]] == ["/w/a", "/w/c"]
    with shell.running("watch", "/w/", "--prefix", "--revision", str(revision), "--prev") as text:
        shown = lines_of(text)
        assert next(shown) == f"{revision}  put     /w/b  2"
        assert next(shown) == f"{both}  put     /w/a  3  was 1"
        assert next(shown) == f"{both}  put     /w/c  4"
        deleted = client.delete("/w/b").revision
        assert next(shown) == f"{deleted}  delete  /w/b  deleted  was 2"
        text.send_signal(signal.SIGINT)
        assert text.wait(10) == 130
    counted = shell.text("watch", "/w/b", "--revision", str(revision), "--count", "2", "-o", "json")
    put, delete = map(json.loads, counted.splitlines())
    assert put["events"][0]["type"] == "put"
    assert put["events"][0]["value"] == "2"
    assert delete["events"] == [
        {
            "type": "delete",
            "key": "/w/b",
            "mod_revision": deleted,
            "cause": "deleted",
            "prev": None,
            "author": None,
            "time": delete["events"][0]["time"],
        }
    ]
    assert delete["events"][0]["time"].endswith("Z")


def test_sessions(shell: Shell, client: Client) -> None:
    opened = shell.json("session", "open", "--ttl", "30", "--metadata", "who=me")
    assert opened["ttl_s"] == 30
    shell.run("put", "/s/a", "x", "--session", opened["id"])
    (listed,) = [s for s in shell.json("session", "list")["sessions"] if s["id"] == opened["id"]]
    assert listed == {
        "id": opened["id"],
        "ttl_s": 30,
        "disconnect_grace_s": listed["disconnect_grace_s"],
        "metadata": {"who": "me"},
        "key_count": 1,
        "open_revision": listed["open_revision"],
    }
    assert opened["id"] in shell.text("session", "list")
    assert shell.json("session", "close", opened["id"]) == {"id": opened["id"], "deleted": 1}
    shell.run("get", "/s/a", code=3)


@pytest.mark.skipif(HOST != "front", reason="grpcio's server only supports HTTP/2")
def test_a_session_is_kept_until_a_signal(shell: Shell, client: Client) -> None:
    with shell.running("session", "open", "--ttl", "9", "--keep") as keeping:
        id = int(next(lines_of(keeping)))
        url, left_s = f"http://{client.endpoints[0]}/api/v1/sessions/{id}", []

        def renewed() -> bool:
            with urlopen(url, timeout=60) as reply:
                left_s.extend(filter(None, [json.load(reply)["left_s"]]))
            return bool(left_s) and left_s[-1] > min(left_s) + 1

        wait_until(renewed, 60)
        keeping.send_signal(signal.SIGTERM)
        assert keeping.wait(10) == 0
    assert id not in [session.id for session in client.sessions()]


def test_register_without_a_command(shell: Shell, client: Client) -> None:
    arguments = ("--address", "10.0.0.1", "--port", "80", "--id", "p-1", "--zone", "z")
    with shell.running(
        "register", "plain", *arguments, "--weight", "0", "-o", "json"
    ) as registering:
        shown = json.loads(next(lines_of(registering)))
        assert [each.weight for each in client.instances("plain")] == [0]
        assert (shown["service"], shown["id"], shown["zone"]) == ("plain", "p-1", "z")
        listed = shell.json("services", "plain")
        assert listed["service"] == "plain"
        (instance,) = listed["instances"]
        assert instance == shown
        assert instance["state"] == {"status": "passing", "note": "", "guarded": False}
        assert "p-1  10.0.0.1:80  passing" in shell.text("services", "plain")
        counted = {s["name"]: s for s in shell.json("services")["services"]}
        assert counted["plain"] == {"name": "plain", "instances": 1, "passing": 1}
        registering.send_signal(signal.SIGTERM)
        assert registering.wait(10) == 0
    assert client.instances("plain") == ()


@pytest.mark.parametrize(
    ("options", "grace_s"), [((), 1.0), (("--grace", "0.4"), 0.4), (("--no-grace",), None)]
)
def test_how_long_a_killed_program_stays_registered(
    shell: Shell, client: Client, options: tuple[str, ...], grace_s: float | None
) -> None:
    arguments = ("--address", "10.0.0.1", "--port", "80", *options, "-o", "json")
    with shell.running("register", "graceful", *arguments) as registering:
        shown = json.loads(next(lines_of(registering)))
        assert client.get_session(int(shown["session"])).disconnect_grace_s == grace_s
        registering.send_signal(signal.SIGTERM)
        assert registering.wait(10) == 0


def test_register_returns_the_code_of_its_command(shell: Shell, client: Client) -> None:
    register = ("register", "coded", "--address", "10.0.0.1", "--port", "80", "--")
    shell.run_program(*register, "sh", "-c", "exit 7", code=7)
    shell.run_program(*register, "sh", "-c", "kill -9 $$", code=137)
    shell.run_program(*register, "no-such-command-here", code=127)
    assert shell.run_program(*register, "echo", "--id", "x") == "--id x\n"
    assert client.instances("coded") == ()


def test_a_program_that_fails_leaves_a_dead_service(shell: Shell, client: Client) -> None:
    def cause() -> str | None:
        return {each["name"]: each["cause"] for each in shell.json("services")["dead"]}.get("frail")

    register = ("register", "frail", "--address", "10.0.0.1", "--port", "80", "--register-first")
    shell.run_program(*register, "--", "sh", "-c", "kill -9 $$", code=137)
    assert cause() == "program-failed"
    shell.run_program(*register, "--", "sh", "-c", "kill $$", code=143)
    assert cause() is None
    for error, expected in ((KeyboardInterrupt, None), (ZeroDivisionError, "program-failed")):
        with pytest.raises(error), client.register("frail", "10.0.0.1", 80):
            raise error
        assert cause() == expected
    assert shell.json("dismiss", "frail")["dismissed"] and cause() is None
    shell.run("dismiss", "frail", code=3)


def test_register_forwards_signals(shell: Shell, client: Client) -> None:
    script = "trap 'echo got it; exit 5' TERM; echo ready; while :; do sleep 0.05; done"
    place = ("--address", "10.0.0.1", "--port", "80", "--register-first")
    register = ("register", "signalled", *place, "--")
    with shell.running(*register, "sh", "-c", script) as running:
        shown = lines_of(running)
        assert next(shown) == "ready"
        assert len(client.instances("signalled")) == 1
        running.send_signal(signal.SIGTERM)
        assert next(shown) == "got it"
        assert running.wait(10) == 5
    assert client.instances("signalled") == ()


def test_the_command_and_the_instance_die_with_register(shell: Shell, client: Client) -> None:
    place = ("--address", "10.0.0.1", "--port", "80", "--register-first")
    register = ("register", "killed", *place, "--ttl", "5", "--")
    with shell.running(*register, "sh", "-c", "sleep 1000 & echo $!; wait") as running:
        pid = int(next(lines_of(running)))
        assert len(client.instances("killed")) == 1
        running.kill()
        wait_until(lambda: not identity(pid), 30, lambda: "the command is still running")
        wait_until(lambda: not client.instances("killed"), 30, lambda: "the instance still exists")


def test_services_watch(shell: Shell, client: Client) -> None:
    with (
        shell.running("services", "watched", "--watch", "-o", "json") as one,
        shell.running("services", "--watch", "--count", "2") as all_services,
    ):
        with client.register("watched", "10.0.0.1", 80, id="w-1"):
            added = json.loads(next(lines_of(one)))
            assert (added["type"], added["instance"]["id"]) == ("added", "w-1")
            assert next(lines_of(all_services)) == "added    watched  w-1  10.0.0.1:80  passing"
        removed = json.loads(next(lines_of(one)))
        assert (removed["type"], removed["cause"]) == ("removed", "session-closed")
        expected = "removed  watched  w-1  10.0.0.1:80  session-closed"
        assert next(lines_of(all_services)) == expected
        assert all_services.wait(10) == 0


def test_status_and_members(shell: Shell, shared_cluster: Cluster) -> None:
    members = shell.json("members")["members"]
    assert [member["name"] for member in members] == ["n1", "n2", "n3"]
    assert [member["client_address"] for member in members] == shared_cluster.endpoints
    # There is no leader during an election.
    wait_until(lambda: sum(each["leader"] for each in shell.json("members")["members"]) == 1)
    statuses = shell.json("status", "--digest")["members"]
    assert [status["name"] for status in statuses] == ["n1", "n2", "n3"]
    assert {status["member_id"] for status in statuses} == {member["id"] for member in members}
    wait_until(
        lambda: [each["role"] for each in shell.json("status")["members"]].count("leader") == 1
    )
    assert all(status["digest"] for status in statuses)
    assert shell.text("members").splitlines()[0].split()[0] == "NAME"
    rows = shell.text("status").splitlines()[:4]
    assert [row.split()[0] for row in rows] == ["NAME", "n1", "n2", "n3"]


@pytest.mark.parametrize(
    ("outer", "drain", "number"),
    [
        ("", "0", signal.SIGTERM),
        ("", "600", signal.SIGINT),
        ("lock", "0", signal.SIGTERM),
        ("lock", "600", signal.SIGTERM),
    ],
)
def test_an_instance_drains_while_its_command_stops(shell, client, tmp_path, outer, drain, number):
    name = f"stopping-{outer}{drain}"
    script = f"trap : TERM INT; echo runs; until [ -e {tmp_path}/end ]; do sleep 0.02 || :; done"
    where = ("--id", "i", "--address", "127.0.0.1", "--port", "80")
    command = ("register", name, *where, "--drain", drain, "--", "sh", "-c", script)
    if outer:
        command = (outer, name, "--", sys.executable, "-m", "coordctl", *command)
    with client.discover(name) as view:
        changes = view.changes()
        with shell.running(*command) as running:
            assert "runs" in map(str.strip, lines_of(running))
            assert changes.next(10).instance.state.status == "passing"
            running.send_signal(number)
            assert changes.next(10).instance.state.status == "draining"
            for status in ("draining", "maintenance"):
                client.set_instance_state(name, "i", status)
                with pytest.raises(RequestRefused, match="its program is stopping"):
                    client.set_instance_state(name, "i", "passing")
            assert changes.next(10).instance.state.status == "maintenance"
            (tmp_path / "end").touch()
            assert changes.next(10).type is ChangeType.REMOVED
            assert running.wait(10) == 0


def test_a_command_ends_after_its_instance_was_drained_and_deregistered(
    shell: Shell, client: Client
) -> None:
    arguments = ("--address", "10.0.0.1", "--port", "80", "--drain", "0.2")
    script = "trap 'echo ends; exit 5' TERM; echo runs; while :; do sleep 0.02; done"
    with client.discover("drained") as view:
        changes = view.changes()
        with shell.running("register", "drained", *arguments, "--", "sh", "-c", script) as running:
            lines = lines_of(running)
            assert next(lines).strip() == "runs"
            assert changes.next(10).instance.state.status == "passing"
            running.send_signal(signal.SIGTERM)
            assert changes.next(10).instance.state.status == "draining"
            assert changes.next(10).type is ChangeType.REMOVED
            assert next(lines).strip() == "ends"
            assert running.wait(10) == 5
