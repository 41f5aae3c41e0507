"""Uses a lock so that only one program writes at a time. A late write by an earlier holder is refused.

    python examples/lock.py

It prints

    first has the lock
    second can't get it
    second has the lock
    the late write of first is refused
    the report: by second
"""

import os

import coordinator_client
from coordinator_client import FenceStale

ENDPOINTS = os.environ.get("COORDINATOR_ENDPOINTS", "127.0.0.1:2379")
REPORT = "/reports/today"


def main() -> None:
    with coordinator_client.connect(ENDPOINTS) as client:
        first, second = client.lock("report", ttl_s=5), client.lock("report", ttl_s=5)
        first.acquire()
        print("first has the lock")
        # Everything that a program needs to write as the first holder.
        holder, fence = first.key, first.fence
        if not second.try_acquire():
            print("second can't get it")
        first.release()

        with second:
            print("second has the lock")
            second.guarded_put(REPORT, "by second")
            try:
                client.guarded_put(REPORT, "by first", holder=holder, fence=fence)
            except FenceStale:
                print("the late write of first is refused")
        report = client.get(REPORT)
        print("the report:", report.text if report else "missing")


if __name__ == "__main__":
    main()
