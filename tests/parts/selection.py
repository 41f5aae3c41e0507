"""Options of pytest that choose some of the tests of a part."""

import argparse
import re
import time
import zlib
from pathlib import Path

import pytest

from tests.parts.commands import OUT_OF_TIME
from tests.parts.table import QUICK

LONG = (
    "tests/clients/test_spring_outages.py",
    "tests/cluster/test_deployment.py::test_upgrade_set_up_replace_renew_and_restore",
    "tests/cluster/test_calls_arrive.py::test_calls_reach_what_the_model_allows[long]",
    "tests/cluster/test_pairs_of_events.py::test_pairs_of_events_follow_the_rule[all]",
    "tests/etcd/test_kubernetes.py::test_its_api_server_restarts_with_200_mb_of_secrets",
    "tests/cluster/test_etcd_registries.py",
    "tests/cluster/test_restored_clients.py::test_real_recipes_keep_one_holder_and_all_members",
    "tests/faults/test_rounds.py::test_many_rounds",
    "tests/faults/test_last_release.py::test_the_way_there_and_back_with_tls_and_authentication",
    "tests/faults/test_memory.py",
    "tests/faults/test_operations.py",
    "tests/simulation/test_seeds.py::test_many_seeds",
    "tests/clients/test_redis.py::test_lettuce",
    "tests/consul/test_service_clients.py::test_traefik",
    "tests/etcd/test_expiring_logins.py",
    "tests/eureka/test_prometheus.py",
    "tests/zookeeper/test_programs.py::test_curator_follows_a_tree_registers_and_discovers",
)
"""Tests that take up to ten minutes each. They don't fit into `.ci/run`, so only `make test-all` runs them."""
BUILDS_ETCD = "[newest]"
"""Ends the names of tests that first build etcd, which takes as long."""
MARKS_OF_FILE = re.compile(r"^pytestmark = .*(\n .*)*", re.MULTILINE)
BEGAN_S = pytest.StashKey[float]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--slice", type=fraction, metavar="N/M", help="run the Nth of M slices")
    parser.addoption("--files", type=fraction, metavar="N/M", help="run the Nth of M sets of files")
    parser.addoption("--recent", type=int, metavar="N", help="try N mutations of recent changes")
    parser.addoption("--time-limit", type=float, metavar="S", help="begin no test after S seconds")
    parser.addoption("--no-long", action="store_true", help="leave out the longest tests")


def fraction(text: str) -> tuple[int, int]:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise argparse.ArgumentTypeError(f"there is no slice {number} of {count}")
    return number, count


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    config.stash[BEGAN_S] = time.monotonic()
    kept = [item for item in items if not (config.option.no_long and is_long(item))]
    if config.option.slice:
        number, count = config.option.slice
        # Neighbours stay together and in order, as they often share a costly fixture that the last one damages.
        kept = kept[len(kept) * (number - 1) // count : len(kept) * number // count]
    if left_out := {*items} - {*kept}:
        config.hook.pytest_deselected(items=[*left_out])
    items[:] = kept


def is_long(item: pytest.Item) -> bool:
    return item.nodeid.startswith(LONG) or item.name.endswith(BUILDS_ETCD)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Saves the import of files that `--files` leaves out, and of slow files if only quick tests are wanted."""
    if not collection_path.match("test_*.py"):
        return None
    if config.option.files:
        number, count = config.option.files
        if zlib.crc32(collection_path.name.encode()) % count != number - 1:
            return True
    if config.option.markexpr != QUICK.marks:
        return None
    marks = MARKS_OF_FILE.search(collection_path.read_text(encoding="utf-8"))
    return bool(marks and re.search(r"pytest\.mark\.(full|ci)\b", marks[0])) or None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    limit_s = item.config.option.time_limit
    if limit_s is not None and time.monotonic() - item.config.stash[BEGAN_S] >= limit_s:
        pytest.skip(OUT_OF_TIME)
