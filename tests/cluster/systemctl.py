"""Stands in for `systemctl` on a machine of servers.py. It knows only what the manual and `coordinator systemd` use.

Like systemd, it runs ExecStartPre, then ExecStart as the unit's user, with the unit's environment, umask and state
folder, and waits for READY=1 if its type is `notify`. It applies none of the sandboxing, and restarts nothing.
"""

import contextlib
import os
import runpy
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

# Load the helper by its path, because this program runs without the packages of the repository.
end_of = runpy.run_path(str(Path(__file__).parents[1] / "support" / "exits.py"))["end_of"]

UNIT = Path("/etc/systemd/system/coordinator.service")
LOADED = Path("/run/coordinator.unit")
PID = Path("/run/coordinator.pid")
LOG = Path("/var/log/coordinator.log")
NOTIFY = Path("/run/notify")
INACTIVE = 3


def reload() -> None:
    files = (*UNIT.parent.glob(UNIT.name), *sorted(Path(f"{UNIT}.d").glob("*.conf")))
    LOADED.write_text("".join(file.read_text() for file in files))


def running() -> int | None:
    """Returns a descriptor that becomes readable when the service's process exits, or None if it isn't running."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        process = end_of(int(PID.read_text()))
        if not select.select([process], [], [], 0)[0]:
            return process
    return None


def loaded() -> list[tuple[str, str]]:
    return [line.partition("=")[::2] for line in LOADED.read_text().splitlines()]


def start() -> None:
    if running() is not None:
        return
    for name, value in loaded():
        if name == "ExecStartPre":
            subprocess.run(shlex.split(value.removeprefix("+")), check=True)
    lines = loaded()
    unit = dict(lines)
    state = Path("/var/lib", unit["StateDirectory"])
    state.mkdir(exist_ok=True)
    state.chmod(int(unit["StateDirectoryMode"], 8))
    shutil.chown(state, unit["User"], unit["Group"])
    variables = dict(value.split("=", 1) for name, value in lines if name == "Environment")
    NOTIFY.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices, LOG.open("a") as log:
        notices.bind(str(NOTIFY))
        NOTIFY.chmod(0o777)
        service = subprocess.Popen(
            shlex.split(unit["ExecStart"]),
            cwd="/",
            env={**os.environ, **variables, "NOTIFY_SOCKET": str(NOTIFY)},
            user=unit["User"],
            group=unit["Group"],
            extra_groups=[],
            umask=int(unit["UMask"], 8),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        PID.write_text(str(service.pid))
        if unit["Type"] != "notify":
            return
        end = end_of(service.pid)
        while notices in select.select([notices, end], [], [])[0]:
            if (notice := notices.recv(1_000)) == b"READY=1":
                return
            if notice == b"STOPPING=1":
                break
        sys.exit(f"Job for {UNIT.name} failed.")


def stop() -> None:
    if (process := running()) is not None:
        os.kill(int(PID.read_text()), signal.SIGTERM)
        select.select([process], [], [])


def main(*arguments: str) -> None:
    match [word for word in arguments if word not in (UNIT.name, UNIT.stem)]:
        case ["daemon-reload"]:
            reload()
        case ["is-active"]:
            sys.exit(INACTIVE if running() is None else 0)
        case ["enable"] | ["disable"] | ["reset-failed"]:
            pass
        case ["start"]:
            start()
        case ["stop"]:
            stop()
        case _:
            sys.exit(f"unknown command: {arguments}")


if __name__ == "__main__":
    main(*sys.argv[1:])
