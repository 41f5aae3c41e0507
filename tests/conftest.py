"""Settings and hooks for all tests."""

import faulthandler
import gc
import os
import random
import signal
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import Any

import pytest
import structlog
from hypothesis import HealthCheck, Phase, settings

import tests.support.cheap_passwords  # noqa: F401
from tests.support.thoroughness import share

pytest_plugins = ["tests.parts.skips", "tests.parts.selection"]

# Hypothesis gets no deadline, because the duration of a single example means nothing on a busy machine.
settings.register_profile(
    "coordinator",
    max_examples=share(100),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    print_blob=True,
    derandomize=bool(os.environ.get("SEED")),
)
settings.load_profile("coordinator")
# Mutation tests skip shrinking: any failing example detects a mutation, and shrinking can take minutes.
settings.register_profile(
    "mutations", settings.get_profile("coordinator"), phases=[Phase.explicit, Phase.generate]
)

# Use plain tracebacks, because structlog's default formatter takes 50 ms per traceback.
structlog.configure(
    processors=[
        *structlog.get_config()["processors"][:-1],
        structlog.dev.ConsoleRenderer(exception_formatter=structlog.dev.plain_traceback),
    ]
)

# Settings in the environment must not affect the servers and clients of tests. The exceptions,
# COORDINATOR_GRPC_HOST and COORDINATOR_TRANSPORT, choose which gRPC server and which transport are tested.
for _name in [name for name in os.environ if name.startswith("COORDINATOR_")]:
    if _name not in ("COORDINATOR_GRPC_HOST", "COORDINATOR_TRANSPORT"):
        del os.environ[_name]
# Hide the developer's coordctl contexts too, by naming a path at which no file can exist.
os.environ["COORDINATOR_CONTEXTS"] = os.path.join(os.devnull, "contexts.json")
# Keep output buffered, so that tests notice a program that does not flush its output.
os.environ.pop("PYTHONUNBUFFERED", None)

# Restore the default signal handlers. Programs such as nohup start the tests with ignored signals, which child
# processes would inherit.
for _number, _action in (
    (signal.SIGINT, signal.default_int_handler),
    (signal.SIGHUP, signal.SIG_DFL),
    (signal.SIGTERM, signal.SIG_DFL),
):
    if signal.getsignal(_number) is signal.SIG_IGN:
        signal.signal(_number, _action)

WAITING = Path(__file__).parent / "cluster"
"""The folder whose tests mostly wait for other processes."""

LONGEST = Path(__file__).parent / "test_docs.py"
WAITING_END = 0.8
"""The files in `WAITING` are spread from the start of the run up to this fraction of it."""


@pytest.fixture
def front_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """Selects the default gRPC server, because grpcio's supports neither forking nor HTTP/1.1 on the client port."""
    monkeypatch.setattr("tests.support.hosts.HOST", "front")
    monkeypatch.setenv("COORDINATOR_GRPC_HOST", "front")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):
        places = places_of(sorted({item.path for item in items}))
        items.sort(key=lambda item: (places[item.path], item.path))


def places_of(paths: Iterable[Path]) -> dict[Path, float]:
    """Returns each file's position in the run, so that mostly idle tests run in parallel with CPU-bound tests."""
    waiting: dict[Path, None] = {}
    computing: dict[Path, None] = {}
    for path in paths:
        (waiting if path.is_relative_to(WAITING) else computing)[path] = None
    places = {path: i / len(computing) for i, path in enumerate(computing)}
    places |= {path: WAITING_END * i / len(waiting) for i, path in enumerate(waiting)}
    return places | {LONGEST: -1.0}


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    # Collected tests live until the end, so the garbage collector need not scan them repeatedly.
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Shuffles the import order of each xdist worker, so that in a fresh clone only one worker compiles each file."""
    report = yield
    if isinstance(collector, pytest.Directory) and hasattr(collector.config, "workerinput"):
        random.Random(collector.config.workerinput["workerid"]).shuffle(report.result)
    return report


STUCK_S = 15.0
"""How long a test may still run after its timeout.

The timeout is a signal, which Python only handles between two bytecode instructions; uvloop's `close()` blocks the
signal until everything is closed.
"""

STDERR = pytest.StashKey[int]()
"""The descriptor of the real stderr, which is needed because captured output is lost if the process exits abruptly."""


def pytest_configure(config: pytest.Config) -> None:
    config.stash[STDERR] = os.dup(2)


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> Generator[None, object, object]:
    """Exits with a traceback of all threads if a test does not react to its timeout."""
    faulthandler.dump_traceback_later(
        settings.timeout + STUCK_S, exit=True, file=item.config.stash[STDERR]
    )
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_timeout_cancel_timer(item: pytest.Item) -> Generator[None, object, object]:
    faulthandler.cancel_dump_traceback_later()
    return (yield)
