"""Tests the dashboard's panel and graph of the subscribers of services.

They are viewed as root, as a user with few rights, with many services, and while one node does not answer.
"""

import contextlib
from urllib.request import Request, urlopen

import pytest

from coordinator_client import connect
from tests.dashboard.checks import check_view, rows
from tests.dashboard.logins import open_as, root

__all__ = ["root"]

pytestmark = [pytest.mark.full, pytest.mark.timeout(400), pytest.mark.xdist_group("dashboard")]

USES = {
    "storefront": ("shop", "search", "mail"),
    "checkout": ("shop", "payments"),
    "shop": ("payments", "mail"),
    "payments": ("mail", "shop"),
    "search": (),
    "mail": (),
}


@pytest.fixture(scope="module")
def programs(nodes, root):
    """Starts the subscribers.

    Root runs a program for each service, none of them on the last node. There is also a watch by ann, and a lookup of
    all services.
    """
    with contextlib.ExitStack() as stack:
        for number, (service, used) in enumerate(USES.items()):
            client = connect(nodes.endpoints[number % 2], user="root", password="top", timeout_s=60)
            stack.enter_context(client)
            stack.enter_context(client.register(service, f"10.0.0.{number + 1}", 80, ttl_s=60))
            for name in used:
                stack.enter_context(client.discover(name))
        ann = stack.enter_context(
            connect(nodes.endpoints[0], user="ann", password="top", timeout_s=60)
        )
        stack.enter_context(ann.discover("shop"))
        headers = {"Authorization": f"Bearer {root.issue_token('root', 'top').token}"}
        urlopen(Request(f"http://{nodes.nodes[0].client}/eureka/apps", headers=headers)).close()
        yield


def test_the_panel_and_the_graph_as_root(page, programs):
    open_as(page, "root", "services/shop")
    found = rows(page, "Subscribers")
    found.filter(has_text="storefront").filter(has_text="127.0.0.1").wait_for()
    found.filter(has_text="Eureka").get_by_text("follows all services").wait_for()
    # On a busy machine, the first answer may lack a node.
    found.nth(4).wait_for()
    assert found.count() == 5
    page.get_by_text("This list does not include").scroll_into_view_if_needed()
    check_view(page, "subscribers")
    page.get_by_role("link", name="Show in the graph").click()
    edges, boxes = rows(page, "Dependencies"), page.locator(".drawing .box")
    page.locator(".drawing .middle").wait_for()
    edges.nth(5).wait_for()
    assert (edges.count(), boxes.count()) == (6, 6)
    page.locator(".drawing").get_by_role("link", name="mail").press("Enter")
    page.get_by_role("heading", name="mail").wait_for()
    page.get_by_role("link", name="Whole graph").click()
    edges.filter(has_text="all services").wait_for()
    edges.nth(10).wait_for()
    assert (edges.count(), page.locator(".drawing .edge").count()) == (11, 11)
    check_view(page, "graph")


def test_an_operator_sees_its_service_without_the_names_of_others(page, programs):
    open_as(page, "ann", "services/shop")
    found = rows(page, "Subscribers")
    found.filter(has_text="ann").filter(has_text="127.0.0.1").wait_for()
    assert found.filter(has_text="hidden").count() == 2
    assert not any(name in "".join(found.all_inner_texts()) for name in ("root", "storefront"))
    page.get_by_text("This list does not include").scroll_into_view_if_needed()
    check_view(page, "subscribers-limited")
    page.goto("/#/graph")
    rows(page, "Dependencies").filter(has_text="user ann").wait_for()
    assert not page.get_by_text("storefront").count()
    check_view(page, "graph-limited")
    # Ann has only the right to discover the service mail.
    page.goto("/#/services/mail")
    page.get_by_text("10.0.0.6:80").wait_for()
    assert not page.get_by_text("Who uses this service?").count()


def test_the_graph_of_many_services(page, programs):
    edges = [
        {"caller": f"service-{n}", "user": "", "service": f"service-{n // 30}"}
        | {"subscribers": 1 + n % 7, "guessed": n % 2 == 0}
        for n in range(1, 5_001)
    ]
    coverage = {"missing": {}, "not_seen": ""}
    answer = {"dependencies": edges, "total": len(edges), "coverage": coverage}
    page.route("**/api/v1/dependencies", lambda route: route.fulfill(json=answer))
    try:
        open_as(page, "root", "graph")
        page.get_by_text("There is too much to draw").wait_for()
        assert (page.locator(".drawing .box").count(), rows(page, "Dependencies").count()) == (
            14,
            50,
        )
        check_view(page, "graph-large")
        page.get_by_role("button", name="Next").click()
        rows(page, "Dependencies").get_by_text("service-51", exact=True).wait_for()
        page.get_by_label("Filter services").fill("service-499")
        page.get_by_text("There is too much to draw").wait_for(state="detached")
        assert rows(page, "Dependencies").count() == 11
    finally:
        page.unroute("**/api/v1/dependencies")


def test_a_node_that_does_not_answer_is_named(page, programs, nodes):
    nodes.kill(3)
    try:
        nodes.leader()
        open_as(page, "root", "services/storefront")
        warning = page.get_by_text(f"Node {nodes.nodes[2].name} did not answer.")
        warning.wait_for()
        page.get_by_role("link", name="Show in the graph").click()
        rows(page, "Dependencies").first.wait_for()
        warning.wait_for()
        check_view(page, "graph-incomplete")
    finally:
        nodes.recover()
