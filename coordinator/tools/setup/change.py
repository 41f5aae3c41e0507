"""Changes the files of a systemd service and restarts it, all or nothing.

Each step is recorded in a plan on disk before it is taken. If the command is interrupted, the plan is completed or
undone by whichever of these finds it first:

- a watcher process, at once, if the command was killed;
- the systemd unit, before it starts the node, if the watcher was lost too, as in a power cut;
- the next command.

The watcher and the unit run a copy of this file, which therefore imports only the standard library. While a
switch is undone, the unit runs that copy with the Python of the earlier release, so it must also work on Python 3.11.
"""

import contextlib
import fcntl
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Protocol

UNIT = "coordinator.service"
PLAN = "plan.json"
PROGRAM = "settle.py"


class Systemctl(Protocol):
    def __call__(self, *arguments: str, check: bool = True) -> bool: ...


@dataclass
class _Swap:
    path: str
    draft: str
    """The path at which the new content is prepared."""
    aside: str
    """The path to which the previous content is moved."""
    existed: bool
    folder: bool = False
    """Whether `path` is a data folder. A replaced data folder is kept even after the change succeeds."""


@dataclass
class _Plan:
    running: bool
    """Whether the service was running before the change."""
    swaps: list[_Swap] = field(default_factory=list)
    restarts: bool = False
    """Whether this change stops or starts the service. It is recorded before that happens."""
    enables: bool = False
    final: bool = False
    """Whether `settle` must complete the change. If False, it undoes the change."""
    used: bool = False
    """Whether the node may have written to a new data folder, which is then never deleted."""


class Change:
    """A set of file changes, which take effect only when `apply` is called. The methods raise OSError."""

    def __init__(self, folder: Path, systemctl: Systemctl) -> None:
        self._folder = folder
        self._systemctl = systemctl
        self._plan = _Plan(running=systemctl("is-active", check=False))

    @property
    def running(self) -> bool:
        """Whether the service ran before the change."""
        return self._plan.running

    def put(self, file: Path, content: bytes, mode: int, owner: tuple[int, int] = (-1, -1)) -> None:
        """Creates or replaces a file."""
        _write(self._add(file), content, mode, owner)

    def link(self, file: Path, target: Path) -> None:
        """Creates or replaces a symbolic link."""
        self._add(file).symlink_to(target)

    def remove(self, file: Path) -> None:
        if os.path.lexists(file):
            self._add(file)

    def replace_data(self, folder: Path) -> tuple[Path, Path]:
        """Plans to replace a data folder.

        Returns the path at which the caller may create the new folder, and the path to which the old folder will move.
        """
        stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        while any(folder.parent.glob(f"{folder.name}.*-{stamp}")):
            stamp += "+"
        draft, aside = Path(f"{folder}.new-{stamp}"), Path(f"{folder}.before-{stamp}")
        self._plan.swaps.append(_Swap(str(folder), str(draft), str(aside), folder.exists(), True))
        self._note()
        return draft, aside

    def _add(self, file: Path) -> Path:
        draft, aside = (file.with_name(f".{file.name}.{ending}") for ending in ("new", "before"))
        if not file.parent.exists():
            file.parent.mkdir(parents=True)
            file.parent.chmod(0o755)
        for leftover in (draft, aside):
            leftover.unlink(missing_ok=True)
        self._plan.swaps.append(_Swap(str(file), str(draft), str(aside), os.path.lexists(file)))
        self._note()
        return draft

    def apply(self, *, restart: bool, enable: bool = False) -> None:
        """Moves all files into place, and starts the service. A running service is restarted only with `restart`."""
        plan = self._plan
        plan.restarts, plan.enables = restart or not plan.running, enable
        self._note()
        for swap in plan.swaps:
            if not swap.folder:
                _exchange(swap)
        self._systemctl("daemon-reload")
        if not plan.restarts:
            return
        # Stop even an inactive service: systemd may be about to restart a node that keeps failing.
        self._systemctl("stop")
        if folders := [swap for swap in plan.swaps if swap.folder]:
            for swap in folders:
                _exchange(swap)
            # Once started, the node may acknowledge writes that only the new folder has. So from here on, an
            # interrupted change is completed, and the new folder is never deleted.
            plan.final = plan.used = True
            self._note()
        _start(self._systemctl)

    def conclude(self, *, keep: bool) -> None:
        """Records in the plan whether `settle` must complete the change (`keep`) or undo it."""
        self._plan.final = keep
        self._note()

    def _note(self) -> None:
        _replace(self._folder / PLAN, json.dumps(asdict(self._plan)).encode())


@contextlib.contextmanager
def changing(folder: Path, systemctl: Systemctl) -> Iterator[Change]:
    """Yields a `Change`, which is kept if the block succeeds, and undone if it fails.

    The plan is stored in `folder`. Raises BlockingIOError if another change is in progress.
    """
    folder.mkdir(mode=0o700, exist_ok=True)
    with _locked(folder) as lock:
        settle(folder, systemctl)
        _replace(folder / PROGRAM, Path(__file__).read_bytes())
        with _watched(folder, lock):
            change = Change(folder, systemctl)
            try:
                yield change
                change.conclude(keep=True)
            except Exception:
                # If the plan can't be updated, as on a full disk, `settle` follows the last stored plan.
                with contextlib.suppress(OSError):
                    change.conclude(keep=False)
                raise
            finally:
                settle(folder, systemctl)


def before_start(folder: Path) -> bytes:
    """Returns a systemd drop-in that runs `settle` before the node starts.

    The prefix `+` runs the command as root, outside the unit's sandbox.
    """
    python = os.path.realpath(sys.executable)
    return (
        "# Completes or undoes a command of `coordinator systemd` that was interrupted.\n[Service]\n"
        f'ExecStartPre=+/bin/sh -c \'[ ! -e "{folder / PLAN}" ] || exec "{python}" -IS "{folder / PROGRAM}"\'\n'
    ).encode()


def settle(folder: Path, systemctl: Systemctl, *, starting: bool = False) -> None:
    """Completes or undoes the stored plan, if there is one. It is safe to interrupt and repeat this function.

    `starting` is true if systemd runs this function just before it starts the node. The function must then neither stop
    nor start the service.
    """
    try:
        noted = json.loads((folder / PLAN).read_bytes())
    except FileNotFoundError:
        return
    plan = _Plan(**{**noted, "swaps": [_Swap(**each) for each in noted["swaps"]]})
    restarts = plan.restarts and not starting
    if plan.final:
        for swap in plan.swaps:
            _delete(Path(swap.aside), files=not swap.folder)
        if plan.enables:
            systemctl("enable")
        if restarts:
            _start(systemctl, check=False)
    else:
        if restarts:
            systemctl("stop", check=False)
        for swap in reversed(plan.swaps):
            _undo(swap, keep_draft=swap.folder and plan.used)
        if plan.swaps:
            systemctl("daemon-reload", check=False)
        if restarts and plan.running:
            _start(systemctl, check=False)
    (folder / PLAN).unlink()
    _sync(folder)


def _exchange(swap: _Swap) -> None:
    replaced = os.path.lexists(swap.draft)
    if swap.existed:
        if replaced and not swap.folder:
            # Link instead of renaming, so that the path always exists for a running node that reads the file.
            os.link(swap.path, swap.aside, follow_symlinks=False)
        else:
            os.rename(swap.path, swap.aside)
        _sync(Path(swap.path).parent)
    if replaced:
        os.replace(swap.draft, swap.path)
        _sync(Path(swap.path).parent)


def _undo(swap: _Swap, *, keep_draft: bool) -> None:
    earlier = os.path.lexists(swap.aside)
    if os.path.lexists(swap.path) and (not swap.existed or (earlier and swap.folder)):
        os.replace(swap.path, swap.draft)
    if earlier:
        os.replace(swap.aside, swap.path)
        # `os.replace` leaves `aside` in place if both paths are hard links to the same file.
        Path(swap.aside).unlink(missing_ok=True)
    _delete(Path(swap.draft), files=not keep_draft)


def _delete(path: Path, *, files: bool) -> None:
    """Deletes a file or a folder. If `files` is False, it deletes `path` only if that is an empty folder."""
    if not files:
        with contextlib.suppress(OSError):
            path.rmdir()
    elif path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
    with contextlib.suppress(FileNotFoundError):
        _sync(path.parent)


def _start(systemctl: Systemctl, *, check: bool = True) -> None:
    # Reset systemd's start rate limit, which would refuse several starts in quick succession.
    systemctl("reset-failed", check=False)
    systemctl("start", check=check)


def _write(file: Path, content: bytes, mode: int, owner: tuple[int, int] = (-1, -1)) -> None:
    file.unlink(missing_ok=True)
    with open(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as opened:
        opened.write(content)
        opened.flush()
        os.fchown(opened.fileno(), *owner)
        os.fchmod(opened.fileno(), mode)
        os.fsync(opened.fileno())


def _replace(file: Path, content: bytes) -> None:
    _write(draft := file.with_suffix(".new"), content, 0o600)
    os.replace(draft, file)
    _sync(file.parent)


def _sync(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def _locked(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield descriptor
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def _watched(folder: Path, lock: int) -> Iterator[None]:
    """Runs the watcher process, which inherits the lock, and calls `settle` when its standard input is closed."""
    with subprocess.Popen(
        [sys.executable, "-IS", folder / PROGRAM, "watch"],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        pass_fds=[lock],
        start_new_session=True,
    ) as watcher:
        assert watcher.stdin is not None
        # The watcher acts once every holder of this pipe has exited. Let child processes inherit the pipe, so that the
        # watcher also waits for a `systemctl` that outlives this command.
        os.set_inheritable(watcher.stdin.fileno(), True)
        try:
            yield
        finally:
            watcher.kill()


def command_of(*arguments: str) -> tuple[str, ...]:
    """Returns a `systemctl` command line with these arguments and, except for `daemon-reload`, the unit's name."""
    return "systemctl", *arguments, *(() if arguments == ("daemon-reload",) else (UNIT,))


def _main(folder: Path) -> None:
    def systemctl(*arguments: str, check: bool = True) -> bool:
        return not subprocess.run(command_of(*arguments), check=check).returncode

    if sys.argv[1:] == ["watch"]:
        sys.stdin.buffer.read()
        settle(folder, systemctl)
    else:
        # If the folder is locked, a change is in progress and has started the service itself, so do nothing.
        with contextlib.suppress(BlockingIOError), _locked(folder):
            settle(folder, systemctl, starting=True)


if __name__ == "__main__":
    _main(Path(__file__).parent)
