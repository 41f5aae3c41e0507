"""`coordctl access apply` as a process, with real nodes."""

import json
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from coordinator_client import connect
from tests.support.waiting import wait_until

pytestmark = pytest.mark.full
PROGRAMS = Path(sys.executable).parent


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
    (file := tmp_path / "access.yaml").write_text(many_teams(300))
    planned = run(cluster, "apply", file, "--dry-run")["changes"]
    with connect(cluster.endpoints, timeout_s=30) as client, start(cluster, "apply", file) as first:
        wait_until(lambda: client.auth_status().revision > 100, 60)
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
