"""Runs `coordinator` with a simulated disk fault.

The variable FAULT_DISK_TROUBLE names a file that contains the current fault: `hangs`, `slow` or `low` (on space).
"""

import os
import runpy
import time
from collections.abc import Callable
from pathlib import Path

SLOW_S = 0.3
POLL_S = 0.02


def trouble() -> str:
    try:
        return Path(os.environ["FAULT_DISK_TROUBLE"]).read_text()
    except FileNotFoundError:
        return ""


def delayed(sync: Callable[[int], None]) -> Callable[[int], None]:
    def call(descriptor: int) -> None:
        while (now := trouble()) == "hangs":
            time.sleep(POLL_S)
        if now == "slow":
            time.sleep(SLOW_S)
        sync(descriptor)

    return call


def main() -> None:
    statvfs = os.statvfs

    def nearly_full(path: str) -> os.statvfs_result:
        found = statvfs(path)
        return os.statvfs_result((*found[:4], 1, *found[5:])) if trouble() == "low" else found

    os.statvfs = nearly_full
    for name in ("fsync", "fdatasync"):
        if hasattr(os, name):
            setattr(os, name, delayed(getattr(os, name)))
    runpy.run_module("coordinator", run_name="__main__")


if __name__ == "__main__":
    main()
