"""Runs a node like `sick_node`, with one more trouble: `ahead` sets its clock forward."""

import threading
import time

from coordinator.shares import recent_refusals
from tests.faults import sick_node

AHEAD_S = 120


def main() -> None:
    true_time, offset_s = time.time, 0

    def follow() -> None:
        nonlocal offset_s
        while True:
            offset_s = AHEAD_S * (sick_node.trouble() == "ahead")
            time.sleep(0.2)

    # Like the windows of the hurried rules, this lets alerts resolve soon.
    recent_refusals.REMEMBERED_S = 30
    time.time = lambda: true_time() + offset_s
    threading.Thread(target=follow, daemon=True).start()
    sick_node.main()


if __name__ == "__main__":
    main()
