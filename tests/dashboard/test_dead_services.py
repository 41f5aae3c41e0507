"""Every node's dashboard shows a killed service in red until a user dismisses it, even after nodes restart."""

import subprocess
import sys
from contextlib import ExitStack

import pytest

from coordinator_client import connect
from tests.dashboard.checks import check_view, rows
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600), pytest.mark.xdist_group("dashboard")]

PROGRAM = """
import sys, coordinator_client
with coordinator_client.connect(sys.argv[1], timeout_s=60) as client:
    with client.register("payments", "10.0.0.7", 8080):
        sys.stdin.read()
"""
RED = "rgb(189, 47, 38)"


def find_red(page, health):
    """Waits until payments, and nothing else, is shown as failed."""
    item = page.get_by_role("list", name="without a healthy instance").get_by_role("listitem")
    badge = item.filter(has_text="payments").get_by_text(health, exact=True)
    badge.wait_for(timeout=60_000)
    assert badge.evaluate("(each) => getComputedStyle(each).backgroundColor") == RED
    assert item.count() == 1
    return item


def test_the_first_page_names_each_failed_service_once(page, nodes):
    names = [f"broken-{letter}" for letter in "abcdefghijkl"]
    with connect(nodes.endpoints, timeout_s=60) as client, ExitStack() as stack:
        for name in names:
            instance = client.register(name, "10.0.0.7", 80, status="critical", ttl_s=120)
            # An instance that leaves as `critical` would leave a dead service for the next test.
            stack.callback(stack.enter_context(instance).set_state, "draining")
        page.goto("/")
        page.get_by_role("link", name="7 more services").wait_for()
        page.locator(".findings, .no-findings .good").wait_for()
        assert names[0] in page.request.get("/api/v1/cluster/findings").text()
        text = page.get_by_role("main").inner_text()
        assert [text.count(name) for name in names] == [1] * len(names)
        check_view(page, "many-failed")


def test_all_instances_of_a_watched_service_are_killed(page, nodes):
    with ExitStack() as stack:
        for caller, used in {"shop": "payments", "billing": "payments", "web": "shop"}.items():
            client = stack.enter_context(connect(nodes.endpoints[0], timeout_s=60))
            stack.enter_context(client.register(caller, "10.0.0.8", 80, ttl_s=120))
            stack.enter_context(client.discover(used))
        client.register("retired", "10.0.0.9", 80).open().close()
        client.put("/services/payments/settings", '{"guard": {"window_ms": 10000}}')
        command = [sys.executable, "-c", PROGRAM, nodes.endpoints[1]]
        programs = [
            stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE)) for _ in range(4)
        ]
        page.goto("/")
        wait_until(lambda: len(client.instances("payments")) == 4, 60)
        assert not page.locator(".failed-services").count()
        for program in programs:
            program.kill()
        find_red(page, "down")  # The guard keeps the instances.
        find_red(page, "dead").get_by_text("Affects billing, shop").wait_for()
        check_view(page, "dead-landing")

        page.goto("/#/graph")
        for name in ("payments: dead", "shop: affected", "billing: affected", "web"):
            page.locator(".drawing").get_by_role("link", name=name, exact=True).wait_for()
        assert page.locator(".edge.failed").count() == 2
        check_view(page, "dead-graph")
        page.goto("/#/services")
        rows(page, "Services").first.get_by_text("dead", exact=True).wait_for()
        rows(page, "Services").filter(has_text="retired").get_by_text("without inst").wait_for()
        check_view(page, "dead-table")
        page.get_by_role("link", name="payments").click()
        page.get_by_role("complementary").get_by_role("link").first.locator(".dot.bad").wait_for()
        page.get_by_text("4 failed").wait_for()
        check_view(page, "dead-service")
        wait_until(lambda: client.get("/system/dead/services/payments"), 60)
        client.compact(client.put("/last", "").revision)

    nodes.stop()
    nodes.start(3)
    for node in nodes.nodes:
        page.goto(f"http://{node.client}/")
        find_red(page, "dead")
        metrics = page.request.get(f"http://{node.client}/metrics").text()
        assert 'coordinator_service_dead{service="payments"} 1' in metrics
    check_view(page, "dead-after-restart")
    page.get_by_role("button", name="Dismiss payments").click()
    page.get_by_role("dialog").get_by_role("button", name="Dismiss").click()
    page.locator(".failed-services").wait_for(state="detached")
    nodes.restart(1)
    nodes.wait_ready()
    assert page.request.get("/api/v1/dead-services").json()["dead"] == []
