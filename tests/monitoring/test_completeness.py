"""No alert comes without a real fault that tests it, and without a remedy in the manual."""

from tests.monitoring.faults import FAULTS
from tests.monitoring.rules import RULES
from tests.support import manual


def test_every_alert_has_a_fault():
    assert set().union(*FAULTS.values()) == set(RULES), "add a function to faults.py"


def test_every_alert_names_the_section_with_its_remedy():
    for rule in RULES.values():
        page, anchor = rule["annotations"]["runbook"].removeprefix("docs/").split("#")
        lines = manual.section(page, anchor.replace("-", " ").capitalize()).splitlines()
        rows = [line.split("|")[2:-1] for line in lines if f"`{rule['alert']}`" in line]
        assert len(rows) == 1, rule["alert"]
        look_at, remedy = map(str.strip, rows[0])
        assert look_at and remedy, rule["alert"]
