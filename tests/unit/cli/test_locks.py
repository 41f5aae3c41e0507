"""`coordctl lock` as a program, against nodes in this process."""

import os
import signal
from collections.abc import Iterator

import pytest
from click.testing import CliRunner

from coordctl import locks
from coordctl.commands import root
from coordctl.processes.job import Job
from coordinator_client import Client, Session, connect
from coordinator_client._process import clock
from tests.support.waiting import wait_until
from tests.unit.cli.processes import DETACHED, SHOW, contenders, exists, linux_only, locking
from tests.unit.client.stage import StageThread

pytestmark = pytest.mark.ci


@pytest.fixture
def stage() -> Iterator[StageThread]:
    with StageThread() as stage:
        yield stage


@pytest.fixture
def client(stage: StageThread) -> Iterator[Client]:
    with connect(stage.addresses, timeout_s=30) as client:
        yield client


def test_the_command_runs_while_the_lock_is_held(stage: StageThread, client: Client) -> None:
    first = client.lock("job")
    earlier = first.acquire()
    with locking(stage, *SHOW) as running:
        wait_until(lambda: len(contenders(client)) == 2, 30)
        first.release()
        fence, key = running.stdout.readline().split()
        assert int(fence) > earlier
        client.guarded_put("/x", holder=key, fence=int(fence))
        assert running.communicate("\n", 30) == ("", "")
        assert running.returncode == 7
    assert not contenders(client)


@pytest.mark.parametrize(("timeout", "code"), [("0", 4), ("0.5", 4), ("nan", 2)])
def test_it_gives_up(stage: StageThread, client: Client, timeout: str, code: int) -> None:
    with client.lock("job"), locking(stage, "--timeout", timeout, *SHOW) as running:
        output, error = running.communicate(timeout=30)
        assert (running.returncode, output, error.count("\n")) == (code, "", 1)


def test_a_signal_ends_the_wait_and_frees_its_place(stage: StageThread, client: Client) -> None:
    with client.lock("job"), locking(stage, "--ttl", "60", *SHOW) as running:
        wait_until(lambda: len(contenders(client)) == 2, 30)
        running.terminate()
        assert running.communicate(timeout=30) == ("", "")
        assert running.returncode == -signal.SIGTERM and len(contenders(client)) == 1


def test_an_outage_ends_the_holder_but_not_the_waiter(stage: StageThread, client: Client) -> None:
    stubborn = "trap '' TERM; sleep 60 & trap 'echo asked; exit 0' TERM; echo ready; wait"
    with locking(stage, "--ttl", "4", "--kill-after", "1", "--", "sh", "-c", stubborn) as holder:
        assert holder.stdout.readline() == "ready\n"
        with locking(stage, "--ttl", "2", *SHOW) as waiter:
            wait_until(lambda: len(contenders(client)) == 2, 30)
            for node in range(3):
                stage.stop_front(node)
            output, error = holder.communicate(timeout=30)
            assert (holder.returncode, output) == (
                1,
                "asked\n",
            ) and "lock job was lost while the command ran" in error
            assert "waiting for lock job again" in waiter.stderr.readline()
            for node in range(3):
                stage.start_front(node)
            assert "/locks/job/" in waiter.communicate("\n", 30)[0]
            assert waiter.returncode == 7


def test_a_command_that_was_ended_is_no_success(stage: StageThread, tmp_path, monkeypatch) -> None:
    """coordctl fails even if a late keep-alive reply still arrives and the command exits with 0."""
    ready, late = tmp_path / "ready", [False]
    monkeypatch.setattr(
        locks, "maybe_held", lambda _: late.pop() if late and ready.exists() else True
    )
    script = "trap 'exit 0' TERM; : > \"$0\"; sleep 60 & wait"
    arguments = "--endpoints", stage.addresses, "lock", "job", "--", "sh", "-c", script, str(ready)
    result = CliRunner().invoke(root, arguments)
    assert result.exit_code == 1 and "lock job was lost" in result.stderr


@linux_only
@pytest.mark.parametrize("kill", [os.kill, os.killpg])
@pytest.mark.parametrize(("number", "ttl"), [(signal.SIGSTOP, "10"), (signal.SIGKILL, "2")])
def test_the_work_has_ended_when_the_next_holder_starts(stage, client, kill, number, ttl) -> None:
    with locking(
        stage, "--ttl", ttl, "--", "sh", "-c", f"trap '' TERM; {DETACHED} & wait"
    ) as holder:
        assert holder.stdout.readline() == "ready\n"
        work = int(holder.stdout.readline())
        kill(holder.pid, number)
        with client.lock("job"):
            assert not exists(work)
        holder.send_signal(signal.SIGCONT)
        assert holder.wait(30) == (1 if number == signal.SIGSTOP else -number)


def test_a_command_goes_on_after_a_step_of_the_clock(stage, tmp_path, monkeypatch) -> None:
    ready, before = tmp_path / "ready", clock.jumps()
    monkeypatch.setattr(clock, "jumps", lambda: before + ready.exists())
    script = ': > "$0"; sleep 0.5; exit 7'
    arguments = "--endpoints", stage.addresses, "lock", "job", "--", "sh", "-c", script, str(ready)
    assert CliRunner().invoke(root, arguments).exit_code == 7


@pytest.mark.parametrize(("ttl_s", "margin_s"), [(4, 0.2), (10, 0.5), (150, 0.5)])
def test_a_busy_machine_has_time_to_kill_the_work(stage, monkeypatch, ttl_s, margin_s) -> None:
    """SIGKILL is due well before the lock expires, and SIGTERM only in the last fifth of the TTL."""
    expires_at_s, deadlines = clock.now_s() + 1000, []
    monkeypatch.setattr(Session, "remaining_s", property(lambda _: expires_at_s - clock.now_s()))
    monkeypatch.setattr(Job, "set_deadline", lambda _, *times_s: deadlines.append(times_s))
    arguments = f"lock job --ttl {ttl_s} --kill-after 30 -- true".split()
    assert CliRunner().invoke(root, ["--endpoints", stage.addresses, *arguments]).exit_code == 0
    terminate_at_s, kill_at_s = max(deadlines)
    assert kill_at_s <= expires_at_s - margin_s
    assert kill_at_s - terminate_at_s == pytest.approx(ttl_s / 5 - margin_s)


@pytest.mark.parametrize(("ttl_s", "notice_s"), [(0.1, 0), (0.5, 0.05)])
def test_a_short_ttl_keeps_a_minimum_margin(ttl_s, notice_s) -> None:
    assert locks._shutdown_times(ttl_s, 5) == pytest.approx((notice_s, 0.05))


def test_an_error_says_that_the_command_was_not_started(stage, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(Session, "remaining_s", property(lambda _: 0))
    arguments = "--endpoints", stage.addresses, "lock", "job", "--", "touch", str(tmp_path / "ran")
    result = CliRunner().invoke(root, arguments)
    assert result.exit_code == 1 and not (tmp_path / "ran").exists()
    assert "lock job was lost before the command could start" in result.stderr
