"""Over plain HTTP, all pages of a browser share six connections to a node."""

import pytest

from coordinator_client import connect
from tests.dashboard.checks import RECORD_NOTICES, check_view
from tests.dashboard.conftest import Tab, visit
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(400), pytest.mark.xdist_group("dashboard")]

INSECURE = "delete Navigator.prototype.locks; delete Crypto.prototype.randomUUID"
"""A script that removes the browser APIs that pages over plain HTTP have only on a loopback address."""
OCCUPY = """() => {
  window.occupied = new AbortController();
  const options = { signal: occupied.signal, cache: "no-store" };
  window.responses = [1, 2, 3, 4, 5, 6].map((n) => fetch(`/api/v1/watch?key=${n}`, options).catch(() => {}));
}"""


@pytest.fixture
def open_page(browser, nodes):
    context = browser.new_context(base_url=f"http://{nodes.nodes[0].client}")
    context.add_init_script(INSECURE)
    tabs = []

    def open_page(view):
        tabs.append(tab := Tab(context))
        tab.page.goto(f"/#/{view}")
        tab.page.get_by_text("Live", exact=True).wait_for()
        return tab.page

    yield open_page
    context.close()
    for tab in tabs:
        tab.check()


def test_eight_pages_follow_changes(open_page, nodes):
    with connect(nodes.endpoints[0], timeout_s=60) as client:
        client.put("/config/shop/default.yaml", "colour: none")
        views = ("events", "keys?key=/config/shop/default.yaml", "config/shop?show=values")
        pages = [open_page(view) for view in (*views, *views, views[0])]
        cluster = open_page("cluster")
        for colour in ("crimson", "indigo"):
            client.put("/config/shop/default.yaml", f"colour: {colour}")
            for page in pages:
                page.locator("main").get_by_text(colour).first.wait_for()
        assert pages[-1].get_by_text("crimson").count() == 1
        cluster.locator(".elections li").first.wait_for()
        assert not any(page.locator("#banner").inner_text() for page in (*pages, cluster))


def test_listeners_keep_their_connections_or_are_refused(open_page, nodes):
    pages = [open_page("channels/news") for _ in range(4)]
    for page in pages:
        page.evaluate(RECORD_NOTICES)
        page.get_by_role("button", name="Listen", exact=True).click()

    def refused():
        return [page for page in pages if "Too many pages" in page.evaluate("window.noticed")]

    wait_until(refused, 60)
    [last] = refused()
    with connect(nodes.endpoints[0], timeout_s=60) as client:
        client.publish("news", "sold out")
    for page in pages:
        if page is not last:
            page.get_by_text("sold out").wait_for()


def test_node_is_not_blamed_for_a_browser_without_connections(browser, nodes):
    with visit(browser, nodes.nodes[0].client) as page:
        page.goto("/#/sessions")
        page.get_by_text("Live", exact=True).wait_for()
        page.evaluate(OCCUPY)
        banner = page.locator("#banner p")
        banner.get_by_text("six connections").wait_for(timeout=30_000)
        check_view(page, "no-connections")
        page.evaluate("occupied.abort()")
        banner.wait_for(state="detached")
