"""Runs `coordinator` with a wall clock that starts at the Unix time in the first argument.

Stored data ages: rollouts take their steps, and the archive is trimmed. So tests open it at the time of its recording.
"""

import runpy
import sys
import time

if __name__ == "__main__":
    real_ns = time.time_ns
    offset_ns = int(float(sys.argv.pop(1)) * 1e9) - real_ns()
    time.time_ns = lambda: real_ns() + offset_ns
    time.time = lambda: time.time_ns() / 1e9
    runpy.run_module("coordinator", run_name="__main__")
