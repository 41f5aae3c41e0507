"""`killed.py STEP HOW ARGUMENT...` runs `coordinator ARGUMENT...`, and kills it partway.

The command is killed just before it makes its STEP-th change to the machine. If HOW is `power`, its child processes and
the node are killed too, as in a power failure.
"""

import contextlib
import os
import signal
import sys
from pathlib import Path

CHANGES = ("os.rename", "os.link", "os.symlink", "os.chown", "subprocess.Popen")
NODE = Path("/run/coordinator.pid")
"""The file in which systemctl.py stores the node's process id."""


def kill_before(step: int, *, power: bool) -> None:
    left = step

    def hook(event: str, arguments: object) -> None:
        nonlocal left
        if event not in CHANGES or (left := left - 1):
            return
        own = os.getpid()
        others = Path(f"/proc/{own}/task/{own}/children").read_text().split() if power else []
        if power and NODE.exists():
            others.append(NODE.read_text())
        for pid in (*others, own):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)

    sys.addaudithook(hook)


if __name__ == "__main__":
    from coordinator.cli import main

    kill_before(int(sys.argv[1]), power=sys.argv[2] == "power")
    main(sys.argv[3:])
