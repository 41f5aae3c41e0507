"""Runs all parsers of sockets and files with untrusted bytes.

Here, Hypothesis mutates valid inputs for a short time; `python -m tests.fuzz` continues for as long as needed.
"""

import os
import random
import time
import tracemalloc
import warnings
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

from coordinator.consensus.snapshots import SnapshotStore
from tests.fuzz import batches, files, wire
from tests.fuzz.registry import TARGETS
from tests.fuzz.target import LOOP, Target, mutated, pack, unpack
from tests.support.preloaded import Python
from tests.support.thoroughness import share
from tests.unit.common.http2.together import OPENING, check_together
from tests.unit.consensus.faults import FaultDisk

pytestmark = pytest.mark.ci

ROOT = Path(__file__).resolve().parents[2]
EXAMPLES = {
    "engine": 20,
    "node": 25,
    "consul_request": 25,
    "state": 60,
    "entry": 60,
    "connection": 60,
}
SECONDS = int(os.environ.get("FUZZ_SECONDS", "30"))
"""For how many seconds of CPU time each target is fuzzed in the long test."""
TIMEOUT_S = 8 * SECONDS + 60
NO_ATHERIS = (
    "Atheris did not run, because it is not installed for this Python. Hypothesis got its time."
)


@pytest.fixture(scope="module", autouse=True)
def loop() -> Iterator[None]:
    yield
    LOOP.close()


@pytest.fixture(scope="module")
def fuzzer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Python]:
    """Starts the fuzzer with all its modules already imported."""
    with Python(tmp_path_factory.mktemp("fuzzer"), "tests.fuzz.instrumented") as python:
        yield python


by_target = pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)


def mutate(target: Target, examples: int, *, seeded_by: int | None = None) -> None:
    """Runs a target with mutations of its seeds, which Hypothesis chooses."""

    @settings(max_examples=examples, database=None, suppress_health_check=list(HealthCheck))
    @given(mutated(target.seeds()))
    def check(content: bytes) -> None:
        target.run(content)

    (check if seeded_by is None else seed(seeded_by)(check))()


@by_target
def test_seeds(target: Target) -> None:
    for content in target.seeds():
        target.run(content)


@by_target
def test_mutations_of_seeds(target: Target) -> None:
    mutate(target, share(EXAMPLES.get(target.name, 80)))


async def test_the_seeds_of_batches_form_batches() -> None:
    assert all(check_together([OPENING, *wire.reads_of(each)]) == 7 for each in wire.batches())
    assert sum([(await batches.serve(each)).batches for each in batches.seeds()]) > 10


def test_a_small_snapshot_is_decompressed_in_parts() -> None:
    bomb = files.bomb(256 << 20)
    assert len(bomb) < 64 << 10
    disk = FaultDisk()
    store = SnapshotStore(disk)
    store.receive(0, bomb)
    snapshot = store.accept()
    tracemalloc.start()
    try:
        assert sum(map(len, store.slices(snapshot))) == 256 << 20
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 16 << 20


@pytest.mark.full
@pytest.mark.timeout(TIMEOUT_S + 60)
@pytest.mark.filterwarnings(f"default:{NO_ATHERIS}")
@by_target
def test_for_longer(target: Target, request: pytest.FixtureRequest) -> None:
    """Fuzzes with Atheris. Where that has no build, Hypothesis gets its time, and a warning in the summary says so."""
    if find_spec("atheris"):
        fuzz_with_coverage(target, request.getfixturevalue("fuzzer"))
        return
    warnings.warn(NO_ATHERIS, stacklevel=1)
    ends_at_s, seeds = time.process_time() + SECONDS, random.Random(os.environ.get("SEED"))
    while time.process_time() < ends_at_s:
        mutate(target, 5 * EXAMPLES.get(target.name, 80), seeded_by=seeds.getrandbits(32))


def fuzz_with_coverage(target: Target, fuzzer: Python) -> None:
    # The folder is kept after this run: failing inputs must be examined, and the other inputs help the next run.
    folder = ROOT / ".fuzz" / target.name
    for old in folder.glob("*") if folder.exists() else ():
        if old.is_file():
            old.unlink()
    program = Path(__file__).with_name("__main__.py")
    result = fuzzer.run(
        program, target.name, str(SECONDS), str(folder), cwd=ROOT, timeout_s=TIMEOUT_S
    )
    if result.returncode:
        # This includes failures of the fuzzer itself: inputs that never end or use all memory.
        found = [file.relative_to(ROOT) for file in sorted(folder.iterdir()) if file.is_file()]
        again = "\n".join(f"again: python -m tests.fuzz {target.name} {file}" for file in found)
        pytest.fail(f"{result.stdout[-2000:]}\n{result.stderr[-6000:]}\n{again}", pytrace=False)


def test_an_input_that_takes_too_long_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    def wait(content: bytes) -> None:
        began = time.process_time()
        while time.process_time() - began < 0.02:
            pass

    monkeypatch.setattr("tests.fuzz.target.SECONDS_MAX", 0.01)
    with pytest.raises(AssertionError, match="took"):
        Target("slow", wait, lambda: []).run(b"")


@given(st.binary(max_size=40))
def test_packed_parts_round_trip(content: bytes) -> None:
    parts = [content, b"", content[:3]]
    assert unpack(pack(parts)) == parts
    unpack(content)
