import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from coordctl.processes.child import Child
from tests.unit.cli.processes import DETACHED, RUN, exists, linux_only


@pytest.mark.ci
@pytest.mark.parametrize(("script", "code"), [("exit 0", 0), ("exit 7", 7), ("kill -TERM $$", 143)])
def test_exit_codes(script: str, code: int) -> None:
    before = signal.getsignal(signal.SIGTERM)
    assert Child(["sh", "-c", script]).run() == code
    assert signal.getsignal(signal.SIGTERM) is before


@pytest.mark.ci
def test_ignored_signals_stay_ignored() -> None:
    """nohup ignores SIGHUP, and a shell without job control ignores SIGINT in background processes."""
    script = "trap 'exit 5' TERM; echo ready; while :; do sleep 0.02; done"
    with subprocess.Popen(
        ["sh", "-c", 'trap "" HUP INT; exec "$@"', "sh", sys.executable, "-c", RUN, "sh", "-c", script],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as running:  # fmt: skip
        assert running.stdout is not None
        assert running.stdout.readline() == b"ready\n"
        for number in (signal.SIGHUP, signal.SIGINT):
            os.killpg(running.pid, number)
        running.send_signal(signal.SIGTERM)
    assert running.returncode == 5


@pytest.mark.ci
@pytest.mark.parametrize("name", ["TERM", "INT", "HUP", "USR1"])
def test_signals_are_passed_on(name: str) -> None:
    script = f"trap 'echo got; exit 5' {name}; echo ready; while :; do sleep 0.02; done"
    with subprocess.Popen(
        [sys.executable, "-c", RUN, "sh", "-c", script],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
    ) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == "ready\n"
        running.send_signal(signal.Signals[f"SIG{name}"])
        assert running.stdout.readline() == "got\n"
    assert running.returncode == 5


@pytest.mark.ci
def test_before_end_runs_before_sigterm_is_passed_on() -> None:
    """`before_end` runs once. A second SIGTERM does not wait for it to finish."""
    run = (
        "import signal, sys, threading; from coordctl.processes.child import Child\n"
        "def before(): print('before', flush=True); threading.Event().wait(float(sys.argv[1]))\n"
        "sys.exit(Child(sys.argv[2:], before).run())"
    )
    script = "trap 'echo got; exit 5' TERM; echo ready; while :; do sleep 0.02; done"
    for wait_s, signals in (("0", 1), ("60", 2)):
        with subprocess.Popen(
            [sys.executable, "-c", run, wait_s, "sh", "-c", script],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
        ) as running:
            assert running.stdout is not None
            assert running.stdout.readline() == "ready\n"
            running.send_signal(signal.SIGTERM)
            assert running.stdout.readline() == "before\n"
            if signals == 2:
                running.send_signal(signal.SIGTERM)
            assert running.stdout.readline() == "got\n"
        assert running.returncode == 5


SERVER = (
    "trap 'sleep 0.2; echo ended > \"$0\"; exit' TERM; echo ready; while :; do sleep 0.02; done"
)
"""A server that takes a moment to shut down, and then writes a file."""


@contextlib.contextmanager
def wrapping(script: str, *arguments: object, run: str = RUN) -> Iterator[subprocess.Popen[str]]:
    """Yields once the script has printed a line. The output ends only when all the script's processes have exited."""
    with subprocess.Popen(
        [sys.executable, "-c", run, "sh", "-c", script, *map(str, arguments)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as running:
        try:
            assert running.stdout.readline() == "ready\n"
            yield running
        finally:
            running.kill()


@pytest.mark.ci
def test_a_server_behind_a_script_is_signalled_and_awaited(tmp_path: Path) -> None:
    """The server is awaited however long it takes.

    The time limit applies only to processes that nobody asked to end.
    """
    run = RUN.replace("[1:]", "[1:], kill_after_s=0")
    slow = SERVER.replace("0.2", "0.8")
    with wrapping('sh -c "$0" "$1"; echo script', slow, tmp_path / "end", run=run) as running:
        running.terminate()
        assert running.wait(20) == 143
        assert (tmp_path / "end").read_text() == "ended\n"


@pytest.mark.ci
def test_what_a_script_leaves_behind_is_ended_and_awaited(tmp_path: Path) -> None:
    script = 'trap \'exit 3\' USR1; sh -c "$0" "$1" & wait'
    with wrapping(script, SERVER, tmp_path / "end") as running:
        # The server would die of this signal if it got it.
        running.send_signal(signal.SIGUSR1)
        assert running.wait(20) == 3
        assert (tmp_path / "end").read_text() == "ended\n"


@pytest.mark.ci
def test_what_ignores_sigterm_is_killed() -> None:
    run = RUN.replace("[1:]", "[1:], kill_after_s=0.1")
    with wrapping("trap '' TERM; sleep 60 & echo ready", run=run) as running:
        running.communicate(timeout=20)
        assert running.returncode == 0


@pytest.mark.ci
@pytest.mark.parametrize("kill", [os.kill, os.killpg])
def test_all_processes_die_with_the_parent(kill) -> None:
    with wrapping("trap '' TERM; sleep 60 & echo ready; wait") as running:
        kill(running.pid, signal.SIGKILL)
        running.communicate(timeout=20)
        assert running.returncode == -signal.SIGKILL


@pytest.mark.ci
def test_the_user_is_told_of_processes_that_are_ended(capfd) -> None:
    assert Child(["sh", "-c", "true"]).run() == 0
    assert capfd.readouterr().err == ""
    assert Child(["sh", "-c", "sleep 60 &"]).run() == 0
    assert capfd.readouterr().err.count("has left behind") == 1


@pytest.mark.ci
def test_the_command_gets_the_files_of_the_caller(tmp_path: Path) -> None:
    command = sys.executable, "-c", RUN, "sh", "-c", "echo written >&3"
    subprocess.run(["sh", "-c", 'exec "$@" 3>"$0"', tmp_path / "log", *command], check=True)
    assert (tmp_path / "log").read_text() == "written\n"


def test_a_command_stays_cut_short() -> None:
    answers = [False]
    child = Child(["sleep", "60"], may_run=lambda: answers.pop() if answers else True)
    assert child.run() == 143 and child.cut_short


def slow(*values: object):
    return pytest.param(*values, marks=pytest.mark.ci)


@pytest.mark.ci
@linux_only
@pytest.mark.parametrize("number", [signal.SIGKILL, slow(signal.SIGTERM)])
@pytest.mark.parametrize(
    "script", [f"({DETACHED} &); sleep 60", slow(DETACHED.replace("setsid", "timeout 60") + "; :")]
)
def test_work_outside_of_the_process_group_is_ended(script: str, number: int) -> None:
    with wrapping(script) as running:
        work = int(running.stdout.readline())
        running.send_signal(number)
        running.wait(20)
        assert number == signal.SIGKILL or not exists(work)
        running.communicate(timeout=20)


@pytest.mark.ci
@linux_only
def test_all_processes_die_with_the_keeper() -> None:
    with wrapping(f"trap 'kill -9 $PPID' USR1; {DETACHED} & wait; wait") as running:
        work = int(running.stdout.readline())
        running.send_signal(signal.SIGUSR1)
        assert running.wait(20) == 137 and not exists(work)


@pytest.mark.ci
@linux_only
def test_a_daemon_outlives_a_command_that_ends_by_itself() -> None:
    with wrapping(f"trap 'exit 0' USR1; {DETACHED} & wait") as running:
        daemon = int(running.stdout.readline())
        running.send_signal(signal.SIGUSR1)
        assert running.wait(20) == 0 and exists(daemon)
        os.kill(daemon, signal.SIGKILL)


@pytest.mark.ci
def test_without_proc_the_process_group_is_ended() -> None:
    run = "from coordctl.processes import descendants; descendants.visible = bool; " + RUN
    with wrapping("sleep 60 & echo ready; wait", run=run) as running:
        running.terminate()
        running.communicate(timeout=20)
        assert running.returncode == 143


@pytest.mark.ci
def test_the_last_deadline_stands() -> None:
    answers = [0.01]
    child = Child(["sleep", "20"], remaining_s=lambda: answers.pop() if answers else 0)
    assert child.run() in (137, 143) and child.cut_short


@pytest.mark.ci
def test_sigterm_is_left_out_when_sigkill_is_due() -> None:
    answers = [0.3]
    child = Child(["sleep", "20"], remaining_s=lambda: answers.pop() if answers else 0, notice_s=0)
    assert child.run() == 137


def test_a_command_without_time_left_is_not_started(tmp_path) -> None:
    child = Child(["touch", str(tmp_path / "ran")], remaining_s=lambda: 0)
    assert child.run() == 1 and child.cut_short and not (tmp_path / "ran").exists()


@linux_only
@pytest.mark.ci
def test_a_signal_to_the_parent_counts_as_one_to_the_wrapper() -> None:
    assert Child(["sh", "-c", "kill $PPID; exec sleep 20"]).run() == 143


@pytest.mark.ci
@pytest.mark.parametrize("number", [signal.SIGTERM, slow(signal.SIGUSR1)])
def test_each_signal_arrives_once(number: int) -> None:
    count = (
        f"from signal import *; both = {number}, SIGWINCH; signal(SIGWINCH, print)\n"
        "pthread_sigmask(SIG_BLOCK, both); print('ready')\n"
        "while True: print(int(sigwait(both)))"
    )
    with wrapping('exec "$0" -uSc "$1"', sys.executable, count) as running:

        def check(kill, number: int) -> None:
            kill(running.pid, number)
            assert int(running.stdout.readline()) == number

        for kill in (os.killpg, os.kill, os.killpg):
            check(os.kill, signal.SIGWINCH)
            check(kill, number)
        check(os.kill, signal.SIGWINCH)


@linux_only
@pytest.mark.ci
def test_a_script_that_traps_sigterm_is_ended_with_the_work_that_it_waits_for(tmp_path) -> None:
    ready = tmp_path / "ready"
    script = """trap 'exit 7' TERM; timeout 60 sh -c ': > "$0"; exec sleep 60' "$0"; :"""
    command = ["sh", "-c", script, str(ready)]
    assert Child(command, may_run=lambda: not ready.exists(), kill_after_s=20).run() == 7
