"""Runs random programs on a real Consul and on our node, and compares every reply and index.

`PROGRAMS` sets the number of programs, and `SEED` the first seed. If the results of a program differ, its seed and its
requests are printed.
"""

import os
import random

import pytest

from tests.consul.comparison import Pair
from tests.consul.keys import Keys

pytestmark = [pytest.mark.full, pytest.mark.timeout(3_600)]

PROGRAMS = int(os.environ.get("PROGRAMS") or 100)
SEED = int(os.environ.get("SEED") or random.SystemRandom().randrange(1 << 20))
STEPS = 80
PARTS = (Keys,)
"""The parts of a random program. Each part has `operations` with their weights, and a method `finish`."""


def test_programs_have_the_same_results(real, ours):
    for seed in range(SEED, SEED + PROGRAMS):
        pair, chance = Pair(real, ours), random.Random(seed)
        parts = [part(pair, chance, f"p{seed}") for part in PARTS]
        weights = {run: weight for part in parts for run, weight in part.operations.items()}
        try:
            for run in chance.choices([*weights], [*weights.values()], k=STEPS):
                run()
            for part in parts:
                part.finish()
        except AssertionError as error:
            error.add_note("\n".join([f"seed {seed}:", *pair.log]))
            raise
