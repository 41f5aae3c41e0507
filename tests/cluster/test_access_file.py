"""`coordctl access apply` as a process, with real nodes."""

import asyncio
import json
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from coordinator_client import PermissionDenied, Tls, connect
from tests.cluster.from_init import from_init
from tests.support.oidc_provider import Provider
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full
PROGRAMS = Path(sys.executable).parent


TWO_TEAMS = """
roles:
  shop: {run: shop, discover: bank}
  shop-owners: {app: shop}
  bank: {run: bank}
  bank-owners: {app: bank}
users:
  shop: [shop]
  bank: [bank]
  ann: [shop-owners]
  bob: [bank-owners]
sign_on:
  people:
    issuer: ISSUER
    client_id: coordinator
    groups: {shop-team: [shop-owners], bank-team: [bank-owners]}
  jobs:
    shop: {issuer: ISSUER, audience: ci, claims: {project_path: shop/app}, roles: [shop-owners]}
    bank: {issuer: ISSUER, audience: ci, claims: {project_path: bank/app}, roles: [bank-owners]}
quotas:
  prefixes: {/shop/: {size: 50MiB}, /bank/: {size: 50MiB}}
"""


async def test_two_teams_move_in_with_two_commands_after_the_installation(tmp_path):
    """With `init` and the installation of three nodes, these are six commands."""
    async with Provider() as provider:
        (tmp_path / "access.yaml").write_text(TWO_TEAMS.replace("ISSUER", provider.issuer))
        await asyncio.to_thread(move_in, tmp_path, provider)


def move_in(folder, provider):
    with from_init(folder / "first") as cluster:
        run(cluster, "apply", folder / "access.yaml")
        certify = "certs", "user", cluster.admin, "shop", "bank", "ann", "bob"
        subprocess.run([PROGRAMS / "coordinator", *certify], check=True, capture_output=True)
        for team, person, other in ("shop", "ann", "bank"), ("bank", "bob", "shop"):
            setting, jwt = (
                f"/config/{team}/default.yaml",
                provider.jwt(aud="ci", project_path=f"{team}/app"),
            )
            with cluster.connect(team) as program, cluster.connect(person) as owner:
                token = program.issue_job_token(jwt).token
                with (
                    pytest.MonkeyPatch.context() as patch,
                    program.register(team, "127.0.0.1", 80),
                ):
                    for name in "COORDINATOR_CERT", "COORDINATOR_KEY":
                        patch.delenv(name)
                    tls = Tls(str(cluster.admin / "ca.pem"))
                    with connect(cluster.endpoints, tls=tls, token=token, timeout_s=60) as job:
                        for port, client in enumerate((owner, job)):
                            client.put(setting, f"port: {port}")
                            with program.config(team) as config:
                                assert config.current == {"port": port}
                            with pytest.raises(PermissionDenied):
                                client.get(f"/config/{other}/default.yaml")
                with pytest.raises(PermissionDenied):
                    program.put(setting, "port: 2")
        (folder / "export.yaml").write_text(text := cluster.ctl("access", "export"))
    with from_init(folder / "second", nodes=1) as second:
        run(second, "apply", folder / "export.yaml", "--prune")
        assert second.ctl("access", "export") == text


def many_teams(count):
    roles = "".join(f"  t{n}: {{run: t{n}, discover: [payments]}}\n" for n in range(count))
    users = "".join(f"  t{n}: [t{n}]\n" for n in range(count))
    return f"roles:\n{roles}users:\n{users}quotas: {{}}\n"


def start(cluster, *words):
    shared = ["--endpoints", ",".join(cluster.endpoints), "--timeout", "30", "-o", "json"]
    return subprocess.Popen(
        [PROGRAMS / "coordctl", *shared, "access", *words],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        # A background job of a shell would inherit an ignored SIGINT.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    )


def run(cluster, *words):
    process = start(cluster, *words)
    output, errors = process.communicate()
    assert process.returncode == 0, errors
    return json.loads(output)


@pytest.mark.parametrize("cause", ["SIGINT", "SIGTERM", "killed node"])
def test_an_interrupted_run_says_what_is_left(cluster, tmp_path, cause):
    cluster.wait_accounts()
    (file := tmp_path / "access.yaml").write_text(many_teams(150))
    planned = run(cluster, "apply", file, "--dry-run")["changes"]
    with connect(cluster.endpoints, timeout_s=30) as client, start(cluster, "apply", file) as first:
        wait_until(lambda: client.auth_status().revision > 10, 60)
        if cause == "killed node":
            cluster.kill(1)
        else:
            first.send_signal(signal.Signals[cause])
        output, errors = first.communicate()
    assert first.returncode == (5 if cause == "killed node" else -signal.Signals[cause]), errors
    report = json.loads(output)
    assert sorted(map(str, report["changes"] + report["left"])) == sorted(map(str, planned))
    assert "left: grant to user t99: t99\n" in errors and "run it again" in errors
    finished = run(cluster, "apply", file)["changes"]
    assert {each["of"] for each in finished} <= {each["of"] for each in report["left"]}
    assert run(cluster, "apply", file, "--prune")["changes"] == []
    if cause == "killed node":
        cluster.restart(1)


@pytest.mark.timeout(900)
def test_a_thousand_teams(cluster, tmp_path):
    cluster.wait_accounts()
    (file := tmp_path / "access.yaml").write_text(many_teams(1000))
    results = []
    for words in ("apply", file), ("apply", file), ("export",):
        began = time.monotonic()
        results.append(run(cluster, *words))
        print(words[0], f"{time.monotonic() - began:.1f} s")
    assert [len(each["changes"]) for each in results[:2]] == [4000, 0]
    assert results[2]["roles"] == {
        f"t{n}": {"run": f"t{n}", "discover": "payments"} for n in range(1000)
    }
