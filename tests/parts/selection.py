"""Options of pytest that choose some of the tests of a part."""

from __future__ import annotations

import argparse
import time

import pytest

from tests.parts.skips import OUT_OF_TIME

TOO_LONG = (
    "tests/cluster/test_deployment.py::test_upgrade_set_up_replace_renew_and_restore",
    "tests/etcd/test_kubernetes.py::test_its_api_server_restarts_with_200_mb_of_secrets",
    "tests/faults/test_rounds.py::test_many_rounds",
)
"""Tests that alone take longer than a slice may."""
BUILDS_ETCD = "[newest]"
"""Ends the names of tests that first build etcd, which takes as long."""
BEGAN_S = pytest.StashKey[float]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--slice", type=fraction, metavar="N/M", help="run the Nth of M slices")
    parser.addoption("--recent", type=int, metavar="N", help="try N mutations of recent changes")
    parser.addoption("--time-limit", type=float, metavar="S", help="begin no test after S seconds")


def fraction(text: str) -> tuple[int, int]:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise argparse.ArgumentTypeError(f"there is no slice {number} of {count}")
    return number, count


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    config.stash[BEGAN_S] = time.monotonic()
    if config.option.slice:
        number, count = config.option.slice
        # The tests of a function stay together, as they often share a costly fixture.
        names = sorted({function_of(item) for item in items} - {*TOO_LONG})
        chosen = {*names[number - 1 :: count]}
        kept = {i for i in items if function_of(i) in chosen and not i.name.endswith(BUILDS_ETCD)}
        config.hook.pytest_deselected(items=[item for item in items if item not in kept])
        items[:] = [item for item in items if item in kept]


def function_of(item: pytest.Item) -> str:
    return item.nodeid.partition("[")[0].partition("@")[0]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    limit_s = item.config.option.time_limit
    if limit_s is not None and time.monotonic() - item.config.stash[BEGAN_S] >= limit_s:
        pytest.skip(OUT_OF_TIME)
