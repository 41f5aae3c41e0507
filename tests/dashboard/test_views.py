"""Each view of the dashboard shows the live state of the cluster, and is accessible, for example by keyboard."""

import json

import pytest

from coordinator_client import connect
from tests.dashboard.checks import check_view

pytestmark = [pytest.mark.ci, pytest.mark.xdist_group("dashboard")]


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints, timeout_s=60) as client:
        for colour in ("blue", "green"):
            client.put("/shop/settings", json.dumps({"colour": colour, "items": 20}))
        client.put("/shop/<b>", "x")
        client.put("/config/orders/default.yaml", "port: 80")
        flag = {"variants": {"on": True, "off": False}, "targeting": {"var": "wanted"}}
        client.put("/flags/new-checkout", json.dumps(flag))
        yield client


def test_cluster(page, client, nodes):
    page.goto("/")
    members = page.get_by_role("table").locator("tbody tr")
    for node in nodes.nodes:
        members.filter(has_text=node.name).get_by_text(node.client).wait_for()
    assert members.filter(has_text="leader").count() == 1
    revision = client.put("/shop/visitors", "1").revision
    figures = page.locator(".figures")
    figures.get_by_text(f"{revision:,}", exact=True).wait_for()
    page.get_by_role("img", name="Commits: ").wait_for()
    page.get_by_text("leads in term").first.wait_for()
    page.locator(".addresses").get_by_text(f"http://{nodes.nodes[0].client}/api/v1").wait_for()
    page.locator(".findings, .no-findings .good").wait_for()
    check_view(page, "cluster")


def test_events_and_their_filters(page, client):
    client.put("/news/1", "before")
    page.goto("/#/events?prefix=/news/")
    events = page.locator("ol.events li")
    events.filter(has_text="before").wait_for()
    client.put("/news/2", "after")
    client.put("/other", "hidden")
    client.delete("/news/1")
    events.filter(has_text="/news/1").filter(has_text="deleted").wait_for()
    assert (
        events.first.get_by_text("/news/1").count() and not events.filter(has_text="/other").count()
    )
    page.get_by_role("button", name="Written").click()
    page.get_by_label("Text or author").fill("AFTER")
    events.filter(has_text="before").first.wait_for(state="detached")
    assert [each.locator(".name").inner_text() for each in events.all()] == ["/news/2"]
    page.get_by_role("button", name="Pause").click()
    client.put("/news/3", "thereafter")
    page.get_by_role("button", name="Continue (1 new event)").click()
    events.filter(has_text="/news/3").wait_for()


def test_system_keys_are_hidden_unless_asked_for(page, client):
    page.goto("/#/events")
    client.put("/system/noise", "1")
    client.put("/news/4", "signal")
    events = page.locator("ol.events")
    events.get_by_text("signal").wait_for()
    assert not events.get_by_text("/system/").count()
    check_view(page, "events")
    page.get_by_label("System keys").press("Space")
    events.get_by_text("/system/noise").wait_for()


def test_messages_of_channels_reach_the_page_and_come_from_it(page, client, nodes):
    with client.subscribe("news") as messages:
        page.goto("/#/channels")
        page.get_by_role("row").filter(has_text=nodes.nodes[0].name).wait_for()
        page.get_by_role("link", name="news").click()
        page.get_by_text("1 subscriber", exact=True).wait_for()
        page.get_by_role("button", name="Listen", exact=True).click()
        page.get_by_text("2 subscribers", exact=True).wait_for()
        client.publish("news", "<b>hello</b>")
        page.get_by_label("Messages").get_by_text("<b>hello</b>").wait_for()
        page.get_by_role("button", name="Publish").click()
        page.get_by_label("Message", exact=True).fill("from the page")
        page.get_by_role("dialog").get_by_role("button", name="Publish").click()
        page.get_by_text("Delivered to 2 subscribers.").wait_for()
        check_view(page, "channel")
        received = iter(messages)
        assert [next(received).text for _ in range(2)] == ["<b>hello</b>", "from the page"]


def test_search_finds_keys_and_values(page, client):
    client.put("/shop/blueprint", "x")
    page.goto("/#/keys")
    page.get_by_role("treeitem").first.wait_for()
    page.keyboard.press("/")
    page.keyboard.type("blue")
    hits = page.locator(".hits a")
    hits.filter(has_text="/shop/blueprint").click()
    page.get_by_role("heading", name="/shop/blueprint").wait_for()
    # The search is part of the URL.
    page.reload()
    hits.filter(has_text="/shop/blueprint").wait_for()


def test_keyboard_alone(page, client):
    page.goto("/")
    page.get_by_role("table").wait_for()
    page.keyboard.press("g")
    page.keyboard.press("k")
    tree = page.get_by_role("tree")
    tree.get_by_role("treeitem", name="shop/").wait_for()
    page.keyboard.press("t")
    page.keyboard.press("End")
    for _ in range(tree.get_by_role("treeitem").count()):
        if "shop/" in tree.locator(".active").inner_text():
            break
        page.keyboard.press("ArrowUp")
    page.keyboard.press("ArrowRight")
    tree.get_by_role("treeitem", name="settings").wait_for()
    page.keyboard.press("ArrowRight")
    page.keyboard.press("Enter")
    page.get_by_role("heading", name="/shop/<b>").wait_for()
    check_view(page, "key")
    page.keyboard.press("h")
    page.locator(".history .changes").wait_for()
    check_view(page, "key-history")
    page.keyboard.press("?")
    page.get_by_role("dialog", name="Keyboard shortcuts").wait_for()
    page.keyboard.press("Escape")


def test_page_says_when_changes_do_not_arrive(page, client):
    watch = "**/api/v1/watch?*"
    page.route(watch, lambda route: route.abort("connectionreset"))
    page.goto("/#/events")
    banner = page.locator("#banner").get_by_text("Changes don't arrive")
    banner.wait_for()
    assert not page.get_by_text("Live", exact=True).count()
    page.unroute(watch)
    banner.wait_for(state="detached")
