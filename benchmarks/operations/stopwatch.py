"""Measures the CPU time of an operation in a server and in this process, to the microsecond."""

import contextlib
import resource
import time
from collections.abc import Callable
from pathlib import Path

from benchmarks.operations.messages import Cost

SETTLE_S, IDLE_SHARE, SETTLE_TIMES_MAX = 0.01, 0.1, 200


def _process_s(pid: int) -> float:
    """Returns the CPU time of all threads of a process, from the clock that Linux derives from its id."""
    return time.clock_gettime((~pid << 3) | 2)


def _family_s(pid: int) -> float:
    """Returns the CPU time of a process and its living descendants, such as a node's workers."""
    total_s = 0.0
    with contextlib.suppress(OSError):
        total_s = _process_s(pid)
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                children = (thread / "children").read_text().split()
                total_s += sum(_family_s(int(child)) for child in children)
    return total_s


def _own_s() -> float:
    """Returns the CPU time of this process and of the commands that it has run."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


class Stopwatch:
    """The clocks of one server and of this process."""

    def __init__(self, pid: int, *, has_workers: bool) -> None:
        self._pid, self._has_workers = pid, has_workers
        threads = Path(f"/proc/{pid}/task").iterdir()
        self._compilers = [each for each in threads if "Compiler" in _name_of(each)]

    def _server_s(self) -> float:
        if self._has_workers:
            return _family_s(self._pid)
        # Java's compilers don't count, because they fall silent in a server that has run for long.
        ran_ns = sum(int((each / "schedstat").read_text().split()[0]) for each in self._compilers)
        return _process_s(self._pid) - ran_ns / 1e9

    def total_s(self) -> float:
        """Returns the CPU time of server and caller together."""
        return self._server_s() + _own_s()

    def measure[T](
        self, operation: Callable[[], T], count: int, before: Callable[[], object] | None
    ) -> tuple[Cost, T]:
        """Returns the mean cost of `count` operations, and the last result. Each follows an untimed `before`."""
        server_s = client_s = 0.0
        for _ in range(count if before else 1):
            if before:
                before()
            server_s -= self._server_s()
            client_s -= _own_s()
            for _ in range(1 if before else count):
                result = operation()
            client_s += _own_s()
            server_s += self._server_s()
        return Cost(max(server_s, 0) / count * 1e3, client_s / count * 1e3), result

    def settle(self) -> None:
        """Waits until the server is idle. No protocol confirms that a query has begun to wait."""
        for _ in range(SETTLE_TIMES_MAX):
            before_s = self._server_s()
            time.sleep(SETTLE_S)
            if self._server_s() - before_s < SETTLE_S * IDLE_SHARE:
                return


def _name_of(thread: Path) -> str:
    with contextlib.suppress(OSError):
        return (thread / "comm").read_text()
    return ""
