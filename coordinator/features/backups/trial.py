"""Tests a backup by loading it as a restore would, in a separate process with low priority.

A thread would compete with the event loop for the interpreter. The node's worker processes don't fit either: they are
meant for users' short jobs, and have less memory than a large state needs.
"""

import contextlib
import errno
import os
import subprocess
import sys
from pathlib import Path

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.snapshots import SnapshotStore
from coordinator.errors import DamageError
from coordinator.metrics.memory import free_memory_bytes
from coordinator.signals import shielding_children
from coordinator.state.machine import StateMachine
from coordinator_common.sizes import size_text

PYTHON_BYTES = 64 << 20
"""The memory that the test process needs before it loads a state."""
EXIT_UNLOADABLE = 3
EXIT_UNREADABLE = 4
EXIT_NO_MEMORY = 5


class Unloadable(Exception):
    """Raised if a backup has the right checksum, but no cluster could be restored from it."""


class Trial:
    """Runs the process that test-loads a backup. Only one such process runs at a time."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[str] | None = None
        self._closed = False

    def run(self, file: Path, state_size_bytes: int) -> str:
        """Test-loads a backup, and blocks until the test ends.

        Returns an empty string if the backup was loaded, or the reason why the test could not run. Raises Unloadable if
        the backup is unusable, or OSError if the file can't be read.
        """
        needed_bytes = PYTHON_BYTES + 2 * state_size_bytes
        if (free_bytes := free_memory_bytes()) is not None and free_bytes < needed_bytes:
            return f"that needs {size_text(needed_bytes)} of free memory: give the node more"
        try:
            with shielding_children():
                self._process = process = subprocess.Popen(
                    [sys.executable, "-P", "-m", __name__, file],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    text=True,
                    errors="replace",
                )
        except OSError as error:
            return f"no process could be started: {error.strerror}"
        if self._closed:
            process.kill()
        said = process.communicate()[0].strip()
        if process.returncode == EXIT_UNLOADABLE:
            raise Unloadable(said)
        if process.returncode == EXIT_UNREADABLE:
            raise OSError(int(said), os.strerror(int(said)))
        if process.returncode:
            return f"its process ended with {process.returncode}: check the node's memory"
        return ""

    def close(self) -> None:
        """Kills the process, even if it is just being started."""
        self._closed = True
        if self._process is not None:
            self._process.kill()


def load(file: Path) -> None:
    """Restores a state machine from a snapshot file. Raises Unloadable, OSError or MemoryError."""
    store, machine = SnapshotStore(LocalDisk(file.parent)), StateMachine()
    try:
        machine.restore(machine.prepare(store.slices(store.check(file.name))))
    except DamageError as error:
        raise Unloadable(str(error)) from None
    except OSError, MemoryError:
        raise
    except Exception as error:
        raise Unloadable(repr(error)) from None


def main() -> None:
    """Loads the file that the command line names."""
    # Lower this process's CPU priority, and let the OOM killer choose it rather than the node.
    os.nice(10)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")
    try:
        load(Path(sys.argv[1]))
    except Unloadable as error:
        print(error)
        sys.exit(EXIT_UNLOADABLE)
    except OSError as error:
        print(error.errno or errno.EIO)
        sys.exit(EXIT_UNREADABLE)
    except MemoryError:
        sys.exit(EXIT_NO_MEMORY)


if __name__ == "__main__":
    main()
