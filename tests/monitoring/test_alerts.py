"""In a real Prometheus, each alert follows its real fault and its repair, and each panel has data."""

import re
import sys

import pytest

from tests.monitoring.faults import FAULTS, a_receiver_fails
from tests.monitoring.rules import PANELS
from tests.monitoring.watched import Site
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(900),
    pytest.mark.skipif(sys.platform != "linux", reason="the metrics of processes need Linux"),
]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("site")) as site:
        site.start()
        yield site


@pytest.mark.parametrize("fault", FAULTS)
def test_alerts_begin_with_their_fault_and_end_with_its_repair(site, fault):
    site.wait_resolved(FAULTS[fault])
    site.awaited.clear()
    fault(site)
    assert site.awaited == FAULTS[fault]
    site.wait_resolved(FAULTS[fault])


def test_every_panel_has_data(site):
    def has_data(query: str) -> bool:
        query = re.sub(r"\$__\w+", "1h", query).replace("$job", "coordinator")
        return any(each["value"][1] != "NaN" for each in site.prometheus.query(query))

    def empty() -> list[str]:
        return [title for title, query in PANELS if not has_data(query)]

    a_receiver_fails(site)
    site.root.save_snapshot(site.folder / "backup")
    wait_until(lambda: not empty(), 30, lambda: str(empty()), 1)
