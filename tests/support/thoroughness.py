"""Sets how many random examples tests try: all in `make test-all`, and a varying fraction in `make test`."""

import os

SHARE = 1.0 if os.environ.get("THOROUGH") else 0.2


def share(count: int) -> int:
    """Returns how many of `count` examples to try now."""
    return max(1, round(count * SHARE))
