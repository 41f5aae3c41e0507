"""Makes a simulation deterministic: all randomness comes from the seed."""

from __future__ import annotations

import gc
import logging
import os
import random
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

import structlog
from pysyncobj import syncobj

from coordinator.consensus.engine.durability import JournalThread
from tests.simulation.loop import SimLoop


def chance_of(seed: int, purpose: str) -> random.Random:
    """Returns a separate random generator for each purpose, so that they don't influence each other.

    `random` hashes text with SHA-512, not with Python's `hash`, which differs between processes.
    """
    return random.Random(f"{seed} {purpose}")


@contextmanager
def determined(seed: int, loop: SimLoop) -> Iterator[None]:
    """Replaces all sources of randomness and time in the product, and disables its logs."""
    product = chance_of(seed, "product")
    kept, logs = random.getstate(), structlog.get_config()
    random.seed(f"{seed} random")
    level = logging.getLogger("coordinator").level
    logging.getLogger("coordinator").setLevel(logging.CRITICAL + 1)
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    collecting = gc.isenabled()
    # Garbage collection would run code of the product at times that depend on memory.
    gc.disable()
    try:
        with (
            mock.patch.object(syncobj, "monotonicTime", loop.read_clock),
            mock.patch.object(time, "time_ns", lambda: round(loop.read_clock() * 1e9)),
            mock.patch.object(JournalThread, "run_within", lambda _, wait_s, call: call()),
            mock.patch.object(secrets, "randbits", product.getrandbits),
            mock.patch.object(os, "urandom", product.randbytes),
        ):
            yield
    finally:
        random.setstate(kept)
        logging.getLogger("coordinator").setLevel(level)
        structlog.configure(**logs)
        if collecting:
            gc.enable()
