"""Administrators get the same results from our node as from a real etcd, with etcdctl and with client libraries."""

import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from coordinator.gateways.etcd.pb import auth_pb2 as pb
from coordinator.gateways.etcd.pb import maintenance_pb2
from tests.clients.packages import go, java, npm, python_with
from tests.etcd import peers
from tests.etcd.remote import UNTRANSLATED, Remote

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed"),
    pytest.mark.timeout(600),
]

PROGRAMS = Path(__file__).parent / "clients"
PROGRAM_TIMEOUT_S = 120
ETCDCTL = """
auth enable
user add root:p
user add root:q
user add ann --new-user-password=a
user add bob --no-password
user add eve --interactive=false <<< e
user add :p
user list
user list -w json
user get root
user get nobody
role add root
role add r
role add r
role add other
role list
role get nothing
role grant-permission r readwrite /a
role grant-permission r read /b /d
role grant-permission r write /e --from-key
role grant-permission r read /p/ --prefix
role grant-permission other read "" --prefix
role grant-permission other read "" --from-key
role grant-permission nothing read /a
role get r
role get r -w json
role get other
role revoke-permission r /b /d
role revoke-permission r /b /d
role revoke-permission r /e --from-key
role revoke-permission r /p/ --prefix
role get r
user grant-role root root
user grant-role ann r
user grant-role ann r
user grant-role ann nothing
user grant-role nobody r
user get ann
user get ann --detail
user revoke-role ann other
user passwd nobody --interactive=false <<< x
user passwd ann --interactive=false <<< x
auth enable
user list
user list --user root:p
user list --user root:wrong
user list --user nobody:x
user list --user bob:x
user list --user root --password p
role add "" --user root:p
put /a 1 --user ann:x
put /b 1 --user ann:x
get /a --user ann:x
get /a /c --user ann:x
del /b --user ann:x
get /a
user get ann --user ann:x
user get root --user ann:x
role get r --user ann:x
role get other --user ann:x
role list --user ann:x
role add another --user ann:x
auth disable --user ann:x
alarm list --user ann:x
alarm list --user root:p
alarm disarm --user root:p
endpoint health --user ann:x
endpoint health --user root:p
endpoint hashkv --user ann:x
snapshot save FILE
snapshot save FILE --user ann:x
snapshot save FILE --user root:p
defrag
defrag --user ann:x
defrag --user root:p
lease revoke 1234 --user ann:x
lease timetolive 1234 --user ann:x
compaction 2 --user root:p
user delete root --user root:p
user revoke-role root root --user root:p
role delete root --user root:p
role delete r --user root:p
user get ann --user root:p
user delete ann --user root:p
auth disable --user root:p
auth disable
user list
"""
"""One command per line. Text after `<<<` is its standard input."""
ACCOUNTS = (
    ("UserAdd", pb.AuthUserAddRequest(name="root", password="p")),
    ("RoleAdd", pb.AuthRoleAddRequest(name="root")),
    ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")),
    ("UserAdd", pb.AuthUserAddRequest(name="ann", password="a")),
    ("RoleAdd", pb.AuthRoleAddRequest(name="a")),
    (
        "RoleGrantPermission",
        pb.AuthRoleGrantPermissionRequest(
            name="a", perm=pb.Permission(permType="READWRITE", key=b"/a/", range_end=b"/a0")
        ),
    ),
    ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="ann", role="a")),
    ("AuthEnable", pb.AuthEnableRequest()),
)


@pytest.fixture
def guarded(both: tuple[str, str]) -> tuple[str, str]:
    """Both servers with the users root and ann, and authentication enabled."""
    for address in both:
        with Remote(address) as remote:
            for method, request in ACCOUNTS:
                code, answer = remote.call(f"etcdserverpb.Auth/{method}", request)
                assert code == "OK", (method, answer)
    return both


def output_of(command: list[str], **environment: str) -> list[Any]:
    """Runs a program, and returns the lines of its output."""
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        timeout=PROGRAM_TIMEOUT_S,
        env={**os.environ, **environment},
    )
    assert done.returncode == 0, done.stderr
    return [translated(json.loads(line)) for line in done.stdout.splitlines()]


def translated(line: dict[str, Any]) -> dict[str, Any]:
    """Removes the type of an error from a line if etcd returns this error without a status."""
    ((step, result),) = line.items()
    match result:
        case [str(), str(text)]:
            _, text = UNTRANSLATED.get(text, ("", text))
            if any(text == known for _, known in UNTRANSLATED.values()):
                return {step: text}
    return line


def compare(both: tuple[str, str], *command: str, **environment: str) -> None:
    """Runs a program with both servers, and compares its output."""
    theirs, ours = (output_of([*command, address], **environment) for address in both)
    assert len(theirs) > 10
    assert ours == theirs


def etcdctl(address: str, line: str, file: Path) -> tuple[int, str]:
    """Runs a command; returns its exit code and its output without what differs between servers."""
    arguments, _, given = line.partition(" <<< ")
    done = subprocess.run(
        ["etcdctl", "--endpoints", address, *shlex.split(arguments.replace("FILE", str(file)))],
        input=given,
        capture_output=True,
        text=True,
        timeout=PROGRAM_TIMEOUT_S,
        env={**os.environ, "ETCDCTL_API": "3"},
    )
    warnings = re.compile(r"^{.*}\n", re.M)
    printed = done.stdout + warnings.sub("", done.stderr)
    printed = printed.replace(address, "ADDRESS").replace(str(file), "FILE")
    for text, (_, translation) in UNTRANSLATED.items():
        printed = printed.replace(f"rpc error: code = Unknown desc = {text}", translation)
    own = re.compile(r'took = .*|"(cluster_id|member_id|raft_term)":\d+')
    return done.returncode, own.sub("", printed)


def test_etcdctl(both: tuple[str, str], tmp_path: Path) -> None:
    for line in ETCDCTL.strip().splitlines():
        theirs, ours = (etcdctl(address, line, tmp_path / "saved") for address in both)
        assert ours == theirs, line


def test_aetcd(guarded: tuple[str, str]) -> None:
    compare(guarded, python_with("aetcd"), str(PROGRAMS / "administration_aetcd.py"))


def test_etcd3_of_python(guarded: tuple[str, str]) -> None:
    program = str(PROGRAMS / "administration_etcd3.py")
    # The library's generated code is too old for protobuf's fast parser.
    compare(guarded, python_with("etcd3"), program, PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION="python")


def test_etcd3_of_npm(guarded: tuple[str, str]) -> None:
    # Node searches for packages next to the program.
    program = shutil.copy(PROGRAMS / "administration_npm.js", npm("etcd3", name="npm"))
    compare(guarded, "node", str(program))


def test_the_client_for_go(guarded: tuple[str, str]) -> None:
    compare(guarded, go(PROGRAMS / "administration_go.go"))


def test_jetcd(guarded: tuple[str, str]) -> None:
    command = java(PROGRAMS / "AdministrationJava.java")
    log_in = pb.AuthenticateRequest(name="root", password="p")
    alarm = maintenance_pb2.AlarmRequest(action="ACTIVATE", memberID=7, alarm="NOSPACE")
    for address in guarded:
        with Remote(address) as remote:
            # jetcd can only clear alarms.
            _, answer = remote.call("etcdserverpb.Auth/Authenticate", log_in)
            token = [("token", answer["token"])]
            code, _ = remote.call("etcdserverpb.Maintenance/Alarm", alarm, metadata=token)
            assert code == "OK"
    compare(guarded, *command)
