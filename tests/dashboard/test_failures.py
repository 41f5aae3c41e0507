"""The dashboard keeps working while nodes fail."""

import pytest

from coordinator_client import connect
from tests.dashboard.conftest import visit

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]


def test_page_continues_when_its_node_was_killed(browser, nodes):
    first, *others = nodes.nodes
    with connect(nodes.endpoints, timeout_s=60) as client, visit(browser, first.client) as page:
        client.put("/shop/colour", "blue")
        page.goto("/#/keys?key=/shop/colour")
        value = page.locator(".value")
        value.get_by_text("blue").wait_for()
        nodes.kill(1)
        banner = page.locator("#banner")
        banner.get_by_text(f"{first.name} doesn't respond").wait_for()
        for node in others:
            link = banner.get_by_role("link", name=node.name)
            link.wait_for()
            assert link.get_attribute("href") == f"http://{node.client}/#/keys?key=/shop/colour"
        client.put("/shop/colour", "green")
        assert value.inner_text() == "blue"
        nodes.restart(1)
        value.get_by_text("green").wait_for()
        banner.get_by_text("doesn't respond").wait_for(state="detached")
        # The page also follows changes again.
        client.put("/shop/colour", "red")
        value.get_by_text("red").wait_for()


def test_new_leader_appears(browser, nodes):
    leader = nodes.leader()
    node = nodes.nodes[leader % len(nodes.nodes)]
    with visit(browser, node.client) as page:
        page.goto("/")
        page.locator(".figures").get_by_text(nodes.nodes[leader - 1].name).wait_for()
        nodes.kill(leader)
        new = nodes.nodes[nodes.leader() - 1].name
        page.locator(".figures").get_by_text(new).wait_for()
        page.locator(".elections li").first.get_by_text(new).wait_for()
        page.get_by_role("table").get_by_text("not connected").wait_for()
        nodes.restart(leader)
        page.get_by_role("table").get_by_text("not connected").wait_for(state="detached")
