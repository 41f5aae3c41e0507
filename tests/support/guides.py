"""Helpers that run the files of a guide as a reader would, and that repeat calls in the background meanwhile."""

import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from coordctl.processes import descendants
from scripts.environment import ROOT
from tests.cluster.harness import Cluster
from tests.support.doc_blocks import read_blocks


def files_of(guide: str) -> dict[str, str]:
    """Returns the code blocks that a guide tells its reader to save, by their file names."""
    blocks = read_blocks(ROOT / "docs/guides" / guide)
    return {block.words["file"]: block.text for block in blocks if "file" in block.words}


def save(files: Mapping[str, str], folder: Path) -> None:
    for name, text in files.items():
        (folder / name).write_text(text)


@contextlib.contextmanager
def started(
    command: str, folder: Path, cluster: Cluster, **variables: object
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a command in a folder, and puts that folder first in PATH. Kills the command at the end."""
    environment = os.environ | {
        "COORDINATOR_ENDPOINTS": ",".join(cluster.endpoints),
        "HOME": str(folder),
        "PATH": os.pathsep.join(
            [str(folder), str(Path(sys.executable).parent), *os.get_exec_path()]
        ),
        **{name: str(value) for name, value in variables.items()},
    }
    dies_with_test = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []
    with subprocess.Popen(
        [*dies_with_test, *shlex.split(command)],
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            kill_all(process)


def kill_all(process: subprocess.Popen[bytes]) -> None:
    """Kills a process from `started` and all its descendants, as the death of its machine would."""
    found = descendants.find(process.pid) if process.poll() is None else []
    descendants.send([-process.pid, *(each.id for each in found)], signal.SIGKILL)


@contextlib.contextmanager
def repeating(*calls: Callable[[], object], pause_s: float = 0.005) -> Iterator[None]:
    """Repeats each call in a thread of its own. If a call fails, its error is raised at the end of the block."""
    stop = threading.Event()

    def repeat(call: Callable[[], object]) -> None:
        while not stop.wait(pause_s):
            call()

    with ThreadPoolExecutor(len(calls)) as pool:
        callers = [pool.submit(repeat, call) for call in calls]
        try:
            yield
        finally:
            stop.set()
            for caller in callers:
                caller.result()
