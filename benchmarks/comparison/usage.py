"""CPU time and memory of processes, as reported by the operating system."""

import contextlib
import glob
import os
import time
from collections.abc import Awaitable
from pathlib import Path

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def cpu_s(processes: list[int]) -> float:
    """Returns the CPU time that processes have used, in seconds."""
    return sum(sum(cpu_times_s(pid)) for pid in processes)


def cpu_s_by_process(processes: list[int]) -> dict[int, float]:
    """Returns the CPU time of each of the processes that still exists, in seconds."""
    found = {}
    for pid in processes:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            found[pid] = cpu_s([pid])
    return found


def cpu_times_s(pid: int) -> tuple[float, float]:
    """Returns the CPU time that a process has used in its own code and in the kernel, in seconds."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    ticks_per_s = os.sysconf("SC_CLK_TCK")
    return int(fields[11]) / ticks_per_s, int(fields[12]) / ticks_per_s


def thread_times_s(processes: list[int]) -> dict[int, tuple[float, float]]:
    """Returns how long each living thread of the processes has run, and how long it has waited for a core."""
    found = {}
    for pid in processes:
        for path in glob.glob(f"/proc/{pid}/task/*/schedstat"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                ran_ns, waited_ns, _ = map(int, Path(path).read_text().split())
                found[int(Path(path).parent.name)] = ran_ns / 1e9, waited_ns / 1e9
    return found


def resident_mib(pid: int) -> float:
    """Returns the memory use of a process, in MiB."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * PAGE_BYTES / 2**20


def peak_resident_mib(pid: int) -> float:
    """Returns the highest memory use of a process since its start, in MiB."""
    after = Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2]
    return int(after.split()[0]) / 1024


async def used_s(pids: list[int], act: Awaitable[None]) -> tuple[list[float], float]:
    """Returns the CPU time of each process during `act`, and how long that took."""
    before_s, began = {pid: cpu_s([pid]) for pid in pids}, time.monotonic()
    await act
    return [cpu_s([pid]) - before_s[pid] for pid in pids], time.monotonic() - began
