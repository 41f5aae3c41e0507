"""Each view shows the cluster as it is, live, and can be used by everybody."""

from __future__ import annotations

import json

import pytest

from coordinator_client import connect
from tests.dashboard.checks import check_view

pytestmark = [pytest.mark.ci, pytest.mark.xdist_group("dashboard")]

VIEWS = (
    "cluster",
    "config/orders",
    "config/orders?show=values",
    "config/orders?show=history",
    "flags/new-checkout",
    "channels",
    "channels/news",
    "keys",
    "keys?folder=/shop/",
    "keys?key=/shop/settings",
    "keys?key=/shop/settings&show=history",
    "keys?search=blue",
    "events",
)


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints) as client:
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
    # The search is part of the address.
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
    page.keyboard.press("?")
    page.get_by_role("dialog", name="Keyboard shortcuts").wait_for()
    page.keyboard.press("Escape")


@pytest.mark.full
def test_accessible_and_without_overflow(page, client):
    with client.register("web", "10.0.0.7", 8080, id="web-1"):
        for number, view in enumerate(VIEWS):
            # Another query, so that the page is loaded anew.
            page.goto(f"/?{number}#/{view}")
            page.locator("main > *").first.wait_for(state="attached")
            page.locator("main").get_by_text("Loading").first.wait_for(state="detached")
            check_view(page, view.replace("/", " "))
