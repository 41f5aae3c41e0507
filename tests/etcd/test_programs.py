"""Runs random programs on a real etcd and on our node, and compares every reply and every event.

`PROGRAMS` sets the number of programs, and `SEED` the first seed. If the results of a program differ, `python -m pytest
tests/etcd` prints its seed.
"""

import os
import random

import pytest

from tests.etcd import peers
from tests.etcd.comparison import differences, run
from tests.etcd.programs import Writer
from tests.etcd.remote import Remote

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed: make test-etcd"),
    pytest.mark.timeout(3_600),
]

PROGRAMS = int(os.environ.get("PROGRAMS") or 100)
SEED = int(os.environ.get("SEED") or random.SystemRandom().randrange(1 << 20))


def test_programs_have_the_same_results(pair: tuple[Remote, Remote]) -> None:
    theirs, ours = pair
    for seed in range(SEED, SEED + PROGRAMS):
        revision = theirs.revision()
        assert ours.revision() == revision, f"seed {seed}"
        program = Writer(seed, revision).write()
        results = run(theirs, program, revision), run(ours, program, revision)
        found = list(differences(program, *results, newest=theirs.newest))
        assert not found, f"seed {seed}:\n" + "\n".join(found)
