"""Programs that a test starts, kills and starts again."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

COORDINATOR = (sys.executable, "-P", "-m", "coordinator")


class Processes(contextlib.AbstractContextManager):
    """Runs named programs, each with a log in `folder`. Kills them and their children at the end of the block."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        self.running: dict[str, subprocess.Popen] = {}

    def start(self, name: str, *command: object, **options) -> subprocess.Popen:
        with (self.folder / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(
                [*map(str, command)],
                cwd=self.folder,
                stdout=log,
                stderr=log,
                start_new_session=True,
                **options,
            )
        return self.running[name]

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text()

    def kill(self, name: str) -> None:
        with self.running.pop(name) as process:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)

    def __exit__(self, *error: object) -> None:
        for name in [*self.running]:
            self.kill(name)
        for file in sorted(self.folder.glob("*.log")):
            if error[0] is not None:
                print(f"--- {file}\n{file.read_text()[-1500:]}")
            else:
                assert "Traceback" not in file.read_text(), file.read_text()
