"""When the cluster has lost its majority, every view says so, and shows the node's last known state."""

import json
import re

import pytest

from coordinator_client import connect
from tests.dashboard.checks import check_view
from tests.dashboard.conftest import log_in

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]

KNOWN = {
    "cluster": "not connected",
    "services": "1 of 1 healthy",
    "machines": "10.0.0.7",
    "config": "orders",
    "flags": "beta",
    "keys": "port: 80",
    "events": "port: 80",
}
"""The texts that the views must still show during the outage."""
FAILURES = re.compile("no majority confirmed|deadline|doesn't respond|Loading|Checking")


@pytest.fixture
def root(nodes):
    nodes.wait_accounts()
    with connect(nodes.endpoints, user="root", password="top", timeout_s=60) as root:
        root.add_user("root", "top")
        root.grant_role("root", "root")
        # This must not be the last write, because a node that restarts alone does not know that its last entry is
        # committed.
        root.enable_auth()
        root.put("/config/orders/default.yaml", "port: 80")
        root.put("/flags/beta", json.dumps({"variants": {"on": True}, "defaultVariant": "on"}))
        root.put("/services/web/instances/web-1", json.dumps({"address": "10.0.0.7", "port": 80}))
        yield root
        nodes.recover()
        # Turn authentication off, because the fixture compares the nodes' states, which would require the role root.
        root.disable_auth()


@pytest.mark.timeout(400)
def test_lost_majority(page, nodes, root):
    page.goto("/#/services/web")
    log_in(page, "root")
    banner, main = page.locator("#banner"), page.locator("main")
    main.get_by_text("web-1").first.wait_for()
    page.get_by_text("Live", exact=True).wait_for()
    nodes.kill(2)
    nodes.kill(3)
    banner.get_by_text("No majority: n1 can't reach n2 and n3").wait_for()
    banner.get_by_text(re.compile(r"You see the state of [\d:]+, \d+ (s|min) old")).wait_for()
    banner.get_by_text("Start n2 or n3").wait_for()
    assert not page.get_by_text("Live", exact=True).count()

    page.get_by_role("button", name="Log out").click()
    page.get_by_role("heading", name="Log in").wait_for()
    page.reload()
    log_in(page, "root", "wrong")
    page.get_by_role("alert").get_by_text("password is wrong").wait_for()
    log_in(page, "root")
    page.goto("/#/services/web")
    main.get_by_text("web-1").first.wait_for()
    for tab in page.get_by_role("navigation", name="Views").get_by_role("link").all():
        view = tab.get_attribute("href").removeprefix("#/")
        tab.press("Enter")
        page.locator(f"main.{view} > *").first.wait_for(state="attached")
        if view in KNOWN:
            main.get_by_text(KNOWN[view]).first.wait_for()
        main.get_by_text(FAILURES).first.wait_for(state="detached")
        assert banner.get_by_text("No majority").is_visible(), view
        assert not main.locator("[data-changes]:enabled").count(), view
    page.goto("/#/cluster")
    main.locator(".findings").get_by_text("critical").first.wait_for()
    check_view(page, "outage")

    # A node that starts without a majority does not know how old its state is.
    nodes.kill(1)
    banner.get_by_text("n1 doesn't respond").wait_for()
    nodes.restart(1)
    banner.get_by_text("of unknown age").wait_for()
    assert page.request.get("/api/v1/range?local=1").status == 401

    page.goto("/#/flags/beta")
    nodes.restart(2)
    banner.get_by_text("No majority").wait_for(state="detached")
    main.locator("button:enabled", has_text="Switch off").wait_for()
