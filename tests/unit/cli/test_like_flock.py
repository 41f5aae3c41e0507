"""A command behaves the same when run directly, under flock, and under `coordctl lock` and `register`."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import uuid

import pytest

from tests.unit.cli.terminals import CTRL_C, CTRL_Z, ECHO, Terminal
from tests.unit.cli.terminals import terminal as terminal
from tests.unit.client.stage import StageThread

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("flock"), reason="needs flock"),
]

SCRIPTS = {
    "exit code": """ "$@" sh -c 'exit 7'; echo $? """,
    "death": """ "$@" sh -c 'kill -INT $$'; echo $? """,
    "arguments": r""" "$@" printf '[%s]' '' 'a b' $'\xff' é -- --help """,
    "environment": r""" env a.b=$'\xff' "$@" env | grep -av ^COORDINATOR_LOCK_ """,
    "locale": """ LC_CTYPE=C GRPC_VERBOSITY=ERROR "$@" printenv LC_CTYPE GRPC_VERBOSITY """,
    "own locale": """ LC_CTYPE=C.UTF-8 "$@" printenv LC_CTYPE """,
    "descriptors": """ "$@" ls /proc/self/fd 3</dev/null 70>/dev/null <&- 2>&- """,
    "input": """ printf 'a\nb\n' | { "$@" sh -c 'read line; echo "got $line"'; cat; } """,
    "broken pipe": """ "$@" yes | head -1; echo "${PIPESTATUS[@]}" """,
    "signals": """ env --ignore-signal=HUP,INT,TTOU --block-signal=USR1,CHLD "$@" grep ^Sig[BI] /proc/self/status """,
    "limits": """ umask 27; ulimit -Sn 99; "$@" sh -c 'umask; ulimit -a; pwd; nice' """,
    "no interpreter": """ echo 'echo "$0 $1"' >job; chmod +x job; PATH=.:$PATH "$@" job word """,
    "process group": """ "$@" cut -d' ' -f5,6 /proc/self/stat | sed s/$$/caller/g """,
    "setsid": """ "$@" setsid sh -c 'exit 7'; echo $? """,
    "signal to all": """ trap 'echo caller' TERM; { "$@" sh -c 'kill 0'; } 2>/dev/null; echo $? """,
}
FLOCK = ["flock", "--close"]
# Python's own handler would only run after the sleep if SIGINT arrived just before it.
SLEEP = (
    sys.executable,
    "-c",
    "import signal, time; signal.signal(signal.SIGINT, signal.SIG_DFL); print('ready', flush=True); time.sleep(60)",
)


@pytest.fixture(scope="module")
def coordctl():
    with StageThread() as stage:
        yield sys.executable, "-m", "coordinator_client.cli", "--endpoints", stage.addresses


@pytest.fixture
def wrappers(coordctl, tmp_path) -> dict[str, list[str]]:
    register = *coordctl, "register", "web", "--address", "127.0.0.1", "--port", "80"
    return {
        "none": [],
        "flock": [*FLOCK, str(tmp_path)],
        "lock": [*coordctl, "lock", uuid.uuid4().hex, "--ttl", "60", "--"],
        "register": [*register, "--"],
        "drain": [*register, "--drain", "0.01", "--"],
    }


@pytest.fixture(params=["none", "flock", "lock", "register", "drain"])
def wrapper(request, wrappers) -> list[str]:
    return wrappers[request.param]


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_prints_the_same(wrappers, name, tmp_path) -> None:
    def run(wrapper: str) -> tuple[int, bytes, bytes]:
        done = subprocess.run(
            ["bash", "-c", SCRIPTS[name], "bash", *wrappers[wrapper]],
            cwd=tmp_path,
            env={"PATH": os.defpath},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            start_new_session=True,
        )
        return done.returncode, done.stdout, done.stderr

    expected = run("flock")
    assert expected[1] and run("none") == expected
    assert run("lock") == expected


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_it_dies_of_a_signal_to_the_job(wrapper, number) -> None:
    command = "env", "--default-signal", *wrapper, *SLEEP
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as running:
        running.stdout.readline()
        os.killpg(running.pid, number)
    assert running.returncode == -number


@pytest.mark.parametrize(
    "place", ["bash -c '\"$@\"; echo goes on' bash {}", "for n in 1; do {}; echo goes on; done"]
)
def test_ctrl_c_ends_the_caller(terminal: Terminal, wrapper, place) -> None:
    terminal.type(place.format(shlex.join([*wrapper, *SLEEP])) + "\n")
    terminal.expect("ready")
    terminal.type(CTRL_C)
    assert "goes on" not in terminal.expect("prompt>")


@pytest.mark.parametrize("name", ["flock", "lock"])
def test_a_pipeline_shares_the_terminal(terminal: Terminal, wrappers, name) -> None:
    """The pipeline is like a command that asks for a password and whose output goes to a pager."""
    first = shlex.join([*wrappers[name], "sh", "-c", "read line; echo; exec sleep 60"])
    terminal.type(f"{first} | sh -c 'read line; exec </dev/tty; {ECHO}'\nsecret\none\n")
    terminal.expect("got one")
    terminal.type(CTRL_Z)
    assert "Stopped" in terminal.expect("prompt>")
    terminal.type("fg\ntwo\n")
    terminal.expect("got two")
    terminal.type(CTRL_C)
    terminal.expect("prompt>")
