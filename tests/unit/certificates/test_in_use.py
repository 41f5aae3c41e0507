"""Which certificates of clients count as in use and ending, on a clock that the tests set."""

from unittest.mock import Mock

import pytest

from coordinator.access.examination import without_details
from coordinator.certificates import in_use
from coordinator.certificates.in_use import CertificatesInUse
from coordinator_common.diagnosis.client_certificates import ending, to_report
from coordinator_common.diagnosis.facts import Examination, ExaminedMember, Vitals
from coordinator_common.diagnosis.rules import diagnose
from tests.support.bus import Bus

HOUR, DAY = 3600, 86_400
OLD, NEW = (-360 * DAY, 5 * DAY), (-DAY, 365 * DAY)


class Nodes:
    def __init__(self) -> None:
        self.now_s = 0.0
        self.nodes = [CertificatesInUse(lambda: self.now_s) for _ in range(2)]

    def connect(self, validity, user="shop", node=0):
        self.now_s += 1
        return self.nodes[node].opened(user, *validity)

    def findings(self, caller=None):
        members = []
        for number, node in enumerate(self.nodes):
            report = to_report(node.all())
            vitals = Vitals(time_s=self.now_s, client_certificates=report)
            vitals = vitals if caller is None else without_details(vitals, caller)
            members.append(ExaminedMember(id=number, name=f"n{number}", vitals=vitals))
        found = diagnose(Examination(members=tuple(members)), {}).findings
        return {e.severity: e.problem for e in found if e.check == "client-certificates"}


@pytest.fixture
def nodes():
    return Nodes()


def test_an_open_connection_counts_however_old_it_is(nodes):
    nodes.connect(NEW)
    nodes.now_s = 300 * DAY
    assert not nodes.findings()
    nodes.now_s = 360 * DAY
    assert nodes.findings() == {"warning": "Certificates in use end soon: 'shop' (in 5 days)."}
    nodes.now_s = 400 * DAY
    assert "'shop' (expired)" in nodes.findings()["warning"]


def test_a_user_learns_only_of_its_own(nodes):
    nodes.connect(OLD)
    nodes.connect(OLD, "billing")
    assert "billing" in nodes.findings()["warning"]
    assert "billing" not in nodes.findings("shop")["warning"]
    assert not nodes.findings("") and not nodes.findings("ann")


@pytest.mark.parametrize("node", [0, 1])
def test_a_renewal_on_any_node_counts_once_the_old_one_has_left(nodes, node):
    close = nodes.connect(OLD)
    nodes.connect(NEW, "billing")()
    nodes.connect(NEW, node=node)()
    nodes.connect(NEW, node=node)
    nodes.now_s += 2 * DAY
    assert nodes.findings()
    close()
    assert not nodes.findings()


def test_a_second_program_keeps_the_warning_between_its_runs(nodes):
    nodes.connect(OLD)()
    nodes.connect(NEW)
    nodes.now_s += HOUR
    for _ in range(3):
        nodes.connect(OLD)()
        nodes.connect(NEW, node=1)
        nodes.now_s += HOUR
        assert nodes.findings()
    nodes.now_s += 2 * HOUR
    assert not nodes.findings()


def test_a_daily_job_counts_until_it_stays_away(nodes):
    nodes.connect(OLD)()
    nodes.now_s += DAY
    assert nodes.findings()
    nodes.now_s += 2 * HOUR
    assert not nodes.findings()


def test_automatic_renewals_raise_no_warning(nodes):
    """Certificates last for 12 hours and are renewed after 8. Their connections outlast them."""
    for hour in range(72):
        nodes.now_s = hour * HOUR
        begins_s = hour // 8 * 8 * HOUR
        nodes.connect((begins_s, begins_s + 12 * HOUR))
        assert list(nodes.findings()) == (["info"] if hour < 8 else [])


def test_a_failed_automatic_renewal_warns_until_the_end(nodes):
    nodes.now_s = 11 * HOUR
    nodes.connect((0, 12 * HOUR))
    assert list(nodes.findings()) == ["warning"]
    nodes.now_s = 13 * HOUR
    assert not nodes.findings()


def test_memory_and_reports_are_bounded(nodes, monkeypatch):
    monkeypatch.setattr(in_use, "IDLE_MAX", 300)
    nodes.connect((OLD[0], DAY), "service")
    for number in range(400):
        nodes.connect(OLD, f"job-{number}")()
    assert len(ending(nodes.nodes[0].all())) == 301
    problem = nodes.findings()["warning"]
    assert "soon: 'service'" in problem and "at least 180 more users" in problem


async def test_only_an_examination_goes_through_the_certificates(nodes):
    """Anybody may ask for a member's status, which has its vitals, and there may be many certificates."""
    nodes.connect(OLD)
    async with Bus("a") as bus:
        node = bus.nodes[0]
        node.measures.client_certificates = listing = Mock(wraps=nodes.nodes[0].all)
        node.vitals()
        assert not listing.called
        (member,) = (await node.examine(5)).members
        assert [each.user for each in member.vitals.client_certificates] == ["shop"]
