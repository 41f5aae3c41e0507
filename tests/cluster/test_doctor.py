"""`coordctl doctor` and `status` on real nodes. Most faults are in tests/unit/cli/test_health.py."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from click.testing import CliRunner

from coordinator_client import connect
from coordinator_client.cli.commands import root
from tests.cluster.harness import Cluster
from tests.waiting import wait_until

WAIT_S = 60


def coordctl(*arguments: object) -> tuple[int, str]:
    done = CliRunner(catch_exceptions=False).invoke(root, list(map(str, arguments)))
    return done.exit_code, done.stdout


def wait_for_findings(
    options: list[Any], *wanted: str, between: Callable[[], object] = lambda: None
) -> tuple[int, str]:
    """Runs the doctor until its output has all these texts. A busy machine may add findings of its own."""
    last = [(0, "")]

    def found() -> bool:
        between()
        last[0] = coordctl("doctor", *options)
        return all(text in last[0][1] for text in wanted)

    wait_until(found, WAIT_S, lambda: f"not all of {wanted} in: {last[0][1]}", poll_s=0.2)
    return last[0]


def test_a_member_hangs_and_then_the_majority_is_lost_with_authentication_on(
    cluster: Cluster,
) -> None:
    cluster.wait_accounts()
    with connect(cluster.endpoints, user="root", password="top", timeout_s=WAIT_S) as client:
        client.add_user("root", "top")
        client.grant_role("root", "root")
        client.enable_auth()
        options = ["--endpoints", cluster.endpoints[0], "--user", "root:top", "--timeout", "2"]
        cluster.pause(3)
        wait_for_findings(options, "n3 is down, hangs", "one more failure stops all writes")
        cluster.kill(2)
        cluster.kill(3)
        code, _ = wait_for_findings(options, "There is no majority", "n2 is down", "n3 is down")
        assert code == 2
        wait_until(
            lambda: "CRITICAL: There is no majority" in coordctl("status", *options)[1], WAIT_S
        )
        cluster.recover()
        client.disable_auth()
