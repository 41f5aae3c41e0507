import signal
import subprocess
import sys
from pathlib import Path

import pytest

from coordctl.processes import die_with_parent


def run(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-I", "-S", die_with_parent.__file__, *command],
        capture_output=True,
        text=True,
        check=False,
    )


def test_the_command_is_executed() -> None:
    done = run("sh", "-c", 'echo "$0 $1"; exit 3', "one", "--two")
    assert done.stdout == "one --two\n"
    assert done.returncode == 3


def test_the_command_ends_with_a_broken_pipe_as_usual() -> None:
    done = run("sh", "-c", "kill -PIPE $$; echo lives")
    assert (done.returncode, done.stdout) == (-signal.SIGPIPE, "")


@pytest.mark.ci
def test_a_missing_command_and_a_file_that_is_not_executable(tmp_path: Path) -> None:
    done = run("no-such-command-here")
    assert done.returncode == die_with_parent.EXIT_NOT_FOUND
    assert "command not found" in done.stderr
    file = tmp_path / "text"
    file.write_text("text")
    done = run(str(file))
    assert done.returncode == die_with_parent.EXIT_NOT_EXECUTABLE
    assert "Traceback" not in done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have nothing like it")
def test_the_command_is_killed_when_its_parent_dies() -> None:
    code = (
        "import os, subprocess, sys\n"
        f"child = subprocess.Popen([sys.executable, '-I', {die_with_parent.__file__!r}, 'sh', '-c',"
        " 'echo up; exec sleep 60'], stdout=subprocess.PIPE)\n"
        "child.stdout.readline()\n"
        "os._exit(9)\n"
    )
    # If the command survived, it would keep standard error open, and `run` would not return in time.
    done = subprocess.run(
        [sys.executable, "-c", code], stderr=subprocess.PIPE, timeout=20, check=False
    )
    assert done.returncode == 9


def test_an_empty_name_is_not_found() -> None:
    done = run("")
    assert (done.returncode, done.stderr.count("\n")) == (die_with_parent.EXIT_NOT_FOUND, 1)


def test_a_script_that_names_no_interpreter_is_run_by_the_shell(tmp_path: Path) -> None:
    script = tmp_path / "job"
    script.write_text('echo "$1"; exit 3')
    script.chmod(0o700)
    done = run(str(script), "one $word")
    assert (done.returncode, done.stdout) == (3, "one $word\n")
