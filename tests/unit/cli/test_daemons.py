"""Tests which processes outlive `coordctl lock` and `register`.

The cases differ in how a process has detached itself, and in how the script that started it ends.
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from signal import SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSEGV, SIGTERM, SIGUSR1

import pytest

from coordctl.processes.child import NAMED_MAX
from coordinator_client import Client, connect
from coordinator_client._process import clock
from tests.support.waiting import wait_until
from tests.unit.cli.processes import linux_only
from tests.unit.cli.terminals import CTRL_C, PLACES, Terminal, state_of
from tests.unit.cli.terminals import terminal as terminal
from tests.unit.client.stage import StageThread

pytestmark = linux_only

COORDCTL = (sys.executable, "-m", "coordinator_client.cli")
KILL_DAEMONS = ("--kill-daemons",)
WORK = 'echo $$ >"$1.pid"; exec sleep 300'
DAEMONS = {
    "setsid": "setsid {} &",
    "redirected": "setsid {} </dev/null >/dev/null 2>&1 &",
    "double_fork": "setsid sh -c '{} &'",
    # As su does, the inner shell starts the work in a new session. SIGALRM tells timeout that the time is over.
    "timed_out_su": "timeout 300 sh -c 'setsid {} & wait' & started timed_out_su; kill -ALRM $!; wait $!",
}
CHILDREN = {
    "background": "{} &",
    "orphan": "({} &)",
    "nohup": "nohup {} >/dev/null 2>&1 &",
    "timeout": "timeout 300 {} &",
    "running_su": "timeout 300 setsid {} &",
}


def starting(kinds: dict[str, str]) -> str:
    lines = [line.format(f"sh work {name}") for name, line in kinds.items()]
    return "\n".join([*lines, *(f"started {name}" for name in kinds)])


FUNCTIONS = f"""
ulimit -c 0
trap ': >resized' WINCH
started() {{ until [ -s $1.pid ]; do sleep 0.02; done; }}
pause() {{ echo $$ >script.pid; until [ -e go ]; do sleep 0.02; done; }}
daemons() {{\n{starting(DAEMONS)}\n}}
all() {{\n{starting(CHILDREN)}\ndaemons\n}}
"""


class Run:
    """One run of a script that may call `FUNCTIONS`. Its processes write their ids into a folder."""

    def __init__(self, folder: Path, addresses: str, client: Client) -> None:
        self.folder, self.client, self.name = folder, client, uuid.uuid4().hex
        self.coordctl = (*COORDCTL, "--endpoints", addresses)
        self.process: subprocess.Popen[bytes] | None = None
        (folder / "work").write_text(WORK)

    def lock(self, *options: str) -> tuple[str, ...]:
        return (*self.coordctl, "lock", self.name, "--ttl", "60", *options)

    def command(self, wrapper: tuple[str, ...], script: str) -> list[str]:
        (self.folder / "script").write_text(FUNCTIONS + script)
        return ["env", "--default-signal", *wrapper, "--", "sh", "script"]

    def start(self, wrapper: tuple[str, ...], script: str, *, one_pipe: bool = False) -> None:
        with (self.folder / "errors").open("wb") as errors:
            self.process = subprocess.Popen(
                self.command(wrapper, script),
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT if one_pipe else errors,
                start_new_session=True,
            )
        self.await_pause()

    def await_pause(self) -> None:
        wait_until(lambda: "script" in self.ids(), 60)

    def ids(self) -> dict[str, int]:
        texts = {path.stem: path.read_text() for path in self.folder.glob("*.pid")}
        return {name: int(text) for name, text in texts.items() if text}

    def running(self) -> dict[str, int]:
        ids = self.ids().items()
        return {name: pid for name, pid in ids if state_of(str(pid)) not in ("", "Z", "X")}

    def errors(self) -> str:
        return (self.folder / "errors").read_text()

    def named(self) -> set[int]:
        return set(map(int, re.findall(r"(\d+) \(", self.errors())))

    def go(self) -> None:
        (self.folder / "go").touch()

    def close_output(self) -> None:
        self.process.stdout.close()
        self.go()

    def lose_lock(self) -> None:
        [holder] = self.client.range(f"/locks/{self.name}/", prefix=True).kvs
        self.client.close_session(holder.session)
        self.process.wait(60)

    def let_coordctl_look(self) -> None:
        """Waits until coordctl has seen that its process group got no signal up to one clock tick after this call."""
        later_s = clock.now_s() + 2 / os.sysconf("SC_CLK_TCK")
        wait_until(lambda: clock.now_s() > later_s)
        self.process.send_signal(signal.SIGWINCH)
        wait_until((self.folder / "resized").exists)

    def close(self) -> None:
        if self.process is not None:
            with self.process:
                self.process.kill()
        for pid in self.running().values():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, SIGKILL)


@pytest.fixture(scope="module")
def cluster() -> Iterator[tuple[str, Client]]:
    with StageThread() as stage, connect(stage.addresses, timeout_s=30) as client:
        yield stage.addresses, client


@pytest.fixture
def run(tmp_path: Path, cluster) -> Iterator[Run]:
    with contextlib.closing(Run(tmp_path, *cluster)) as run:
        yield run


Action = Callable[[Run], object]


def to_script(number: int) -> Action:
    return lambda run: os.kill(run.ids()["script"], number)


def to_coordctl(number: int) -> Action:
    return lambda run: run.process.send_signal(number)


def to_group(number: int) -> Action:
    return lambda run: os.killpg(run.process.pid, number)


def later_to_group(number: int) -> Action:
    return lambda run: (run.let_coordctl_look(), to_group(number)(run))


def while_coordctl_is_held_up(run: Run) -> None:
    """Sends SIGINT to the group. coordctl only sees it when the script has started its daemons."""
    run.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: state_of(str(run.process.pid)) == "T")
    to_group(SIGINT)(run)
    wait_until(lambda: run.ids().keys() >= DAEMONS.keys())
    run.process.send_signal(signal.SIGCONT)


PLAIN = "all; pause"
HANDLES = "trap 'exit 3' TERM INT HUP; all; pause"
REACTS = "trap ': >go' TERM INT HUP; pause; daemons"
RAISES_AGAIN = "trap 'daemons; trap - TERM; kill $$' TERM; pause"
ENDINGS: dict[str, tuple[str, Action, int, bool]] = {
    # Each row has the script, the action during its pause, coordctl's exit code, and whether daemons survive.
    "exit 0": (PLAIN, Run.go, 0, True),
    "exit 1": (f"{PLAIN}; exit 1", Run.go, 1, True),
    "head": (f"{PLAIN}; echo more", Run.close_output, 141, True),
    "kill $$": (f"{PLAIN}; kill $$", Run.go, 143, True),
    "kill 0": (f"{PLAIN}; kill 0", Run.go, -SIGTERM, False),
    "TERM to script": (PLAIN, to_script(SIGTERM), 143, True),
    "INT to script": (PLAIN, to_script(SIGINT), 130, True),
    "KILL to script": (PLAIN, to_script(SIGKILL), 137, True),
    "SEGV to script": (PLAIN, to_script(SIGSEGV), 139, True),
    "TERM": (PLAIN, to_coordctl(SIGTERM), -SIGTERM, False),
    "INT": (PLAIN, to_coordctl(SIGINT), -SIGINT, False),
    "QUIT": (PLAIN, to_coordctl(SIGQUIT), -SIGQUIT, False),
    "HUP": (PLAIN, to_coordctl(SIGHUP), -SIGHUP, True),
    "USR1": (PLAIN, to_coordctl(SIGUSR1), -SIGUSR1, True),
    "TERM to group": (PLAIN, to_group(SIGTERM), -SIGTERM, False),
    "INT to group": (PLAIN, to_group(SIGINT), -SIGINT, False),
    "HUP to group": (PLAIN, to_group(SIGHUP), -SIGHUP, True),
    "handled TERM": (HANDLES, to_coordctl(SIGTERM), 3, False),
    "handled INT": (HANDLES, to_coordctl(SIGINT), 3, False),
    "handled HUP": (HANDLES, to_coordctl(SIGHUP), 3, True),
    "handled TERM to group": (HANDLES, later_to_group(SIGTERM), 3, False),
    "handled INT to group": (HANDLES, later_to_group(SIGINT), 3, False),
    "earlier TERM": (REACTS, to_coordctl(SIGTERM), 0, True),
    "earlier INT": (REACTS, to_coordctl(SIGINT), 0, True),
    "earlier HUP": (REACTS, to_coordctl(SIGHUP), 0, True),
    "earlier TERM to group": (REACTS, to_group(SIGTERM), 0, True),
    "earlier INT to group": (REACTS, to_group(SIGINT), 0, True),
    "earlier INT, seen late": (REACTS, while_coordctl_is_held_up, 0, True),
    "earlier INT, then a crash": (f"{REACTS}; kill -SEGV $$", to_group(SIGINT), 139, True),
    "earlier TERM, raised again": (RAISES_AGAIN, to_coordctl(SIGTERM), -SIGTERM, True),
    "lost lock": (HANDLES, Run.lose_lock, 1, False),
}
IN_CI = ("head", "INT to group", "handled INT to group", "earlier INT, seen late")


def case(*values: object, ci: bool = False):
    return pytest.param(*values, marks=pytest.mark.ci if ci else pytest.mark.full)


def check(run: Run, running: dict[str, int], *, survive: bool) -> None:
    assert run.ids().keys() >= DAEMONS.keys()
    assert set(running) == (set(DAEMONS) if survive else set()), run.errors()
    assert run.named() >= set(running.values()) and (survive or not run.named())
    assert survive or "setsid" not in run.errors()


@pytest.mark.parametrize(
    ("ending", "option"),
    [case(each, False, ci=each in IN_CI) for each in ENDINGS]
    + [case(each, True, ci=each == "exit 0") for each in ENDINGS],
    ids=lambda value: re.sub(",? ", "_", str(value)),
)
def test_what_runs_when_the_next_holder_starts(run: Run, ending: str, option: bool) -> None:
    script, act, code, survive = ENDINGS[ending]
    # The loss of a lock is noticed at the next keep-alive.
    ttl = ("--ttl", "15") if act is Run.lose_lock else ()
    run.start(run.lock(*ttl, *(KILL_DAEMONS if option else ())), script)
    act(run)
    with run.client.lock(run.name, timeout_s=50):
        running = run.running()
    assert run.process.wait(60) == code, run.errors()
    check(run, running, survive=survive and not option)
    assert run.running() == running


@pytest.mark.full
@pytest.mark.parametrize("drain", ["0", "0.01"])
@pytest.mark.parametrize("ending", ["exit 0", "head", "TERM", "handled INT", "earlier TERM"])
def test_register_treats_daemons_in_the_same_way(run: Run, ending: str, drain: str) -> None:
    script, act, code, survive = ENDINGS[ending]
    where = "--address", "127.0.0.1", "--port", "80"
    run.start((*run.coordctl, "register", run.name, *where, "--drain", drain), script)
    act(run)
    assert run.process.wait(60) == code
    check(run, run.running(), survive=survive)
    assert "--kill-daemons" not in run.errors()


@pytest.mark.parametrize(
    ("place", "script", "options", "survive"),
    [
        case("alone", PLAIN, (), False, ci=True),
        case("alone", HANDLES, (), True),
        case("alone", HANDLES, KILL_DAEMONS, False),
        case("alone", REACTS, (), True),
        case("script", PLAIN, (), False),
        case("script", REACTS, (), True),
        case("script", REACTS, KILL_DAEMONS, False),
    ],
)
def test_ctrl_c_at_a_terminal(
    run: Run, terminal: Terminal, place: str, script: str, options: tuple[str, ...], survive: bool
) -> None:
    line = PLACES[place].format(shlex.join(run.command(run.lock(*options), script)))
    terminal.type(f"stty -tostop; cd {shlex.quote(str(run.folder))}; {line}\n")
    run.await_pause()
    terminal.type(CTRL_C)
    with run.client.lock(run.name, timeout_s=50):
        running = run.running()
    (run.folder / "errors").write_text(terminal.expect("prompt>"))
    check(run, running, survive=survive)


STUBBORN = {
    "ignores SIGTERM": "exec sleep 300",
    "starts workers": "while [ -e script ]; do sleep 300 & sleep 0.02; done",
    "starts daemons": "while [ -e script ]; do setsid -f sleep 300; sleep 0.02; done",
    "changes its id": "hop() { if [ -e script ]; then hop & fi; }; hop",
    "changes its session": "if [ -e script ]; then exec setsid -f sh stubborn; fi",
}


@pytest.mark.parametrize("kind", [case(each, ci=each == "starts daemons") for each in STUBBORN])
def test_the_option_ends_a_daemon_that_resists(run: Run, kind: str) -> None:
    (run.folder / "stubborn").write_text(STUBBORN[kind])
    script = "trap '' TERM; setsid -f sh stubborn; pause"
    try:
        run.start(run.lock(*KILL_DAEMONS, "--kill-after", "0.1"), script)
        run.go()
        assert run.process.wait(60) == 0
        # Each of the processes has this pipe open. If one is left, `read` raises BlockingIOError.
        os.set_blocking(run.process.stdout.fileno(), False)
        assert os.read(run.process.stdout.fileno(), 1) == b""
    finally:
        (run.folder / "script").unlink()


@pytest.mark.ci
def test_the_warning_is_one_line_of_text_however_many_run_on(run: Run) -> None:
    rename = r"printf 'a) (\033\n\377' >/proc/$$/comm; echo $$ >odd.pid; kill -STOP $$"
    (run.folder / "rename").write_text(rename)
    many = f"for n in $(seq {NAMED_MAX + 2}); do sleep 300 & echo $! >$n.pid; done"
    run.start(run.lock(), f"setsid -f sh rename; started odd; setsid sh -c '{many}'; pause")
    odd = run.ids()["odd"]
    try:
        run.go()
        assert run.process.wait(60) == 0
        [line] = run.errors().splitlines()
        assert line.endswith(" and 3 more") and line.isprintable() and "--kill-daemons" in line
        # The lowest ids are named, and ids can wrap around.
        assert rf"{odd} (a) (\x1b\n\xff)" in line or odd > run.ids()[str(NAMED_MAX + 2)]
    finally:
        (run.folder / "odd.pid").unlink()
        os.kill(odd, SIGKILL)


@pytest.mark.ci
def test_a_warning_that_nobody_reads_does_not_change_the_exit_code(run: Run) -> None:
    run.start(run.lock(), "daemons; pause", one_pipe=True)
    run.close_output()
    assert run.process.wait(60) == 0
    assert run.running().keys() == DAEMONS.keys()
