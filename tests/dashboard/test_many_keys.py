"""Tests the dashboard with 100,000 keys in one folder."""

import time
from urllib.parse import parse_qs, urlsplit

import pytest

from coordinator_client import Put, connect

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]

KEYS = 100_000
OPERATIONS = 100
PAGE = 500


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints, timeout_s=60) as client:
        for start in range(0, KEYS, OPERATIONS):
            numbers = range(start, start + OPERATIONS)
            client.txn().then(*(Put(f"/many/{n:06}", f"value {n}") for n in numbers)).commit()
        yield client


@pytest.mark.timeout(600)
def test_tree_scrolls_through_all(page, client):
    asked = []
    page.on("request", lambda request: "/children?" in request.url and asked.append(request.url))
    page.goto("/#/keys?folder=/many/")
    page.get_by_role("treeitem", name="000000").wait_for()
    page.evaluate(
        """async (rows) => {
            const tree = document.querySelector("[role=tree]");
            const height = document.querySelector(".row").offsetHeight;
            while (tree.scrollHeight < rows * height) {
                tree.scrollTop = tree.scrollHeight;
                await new Promise(requestAnimationFrame);
            }
            tree.scrollTop = tree.scrollHeight;
        }""",
        KEYS,
    )
    page.get_by_role("treeitem", name=f"{KEYS - 1:06}").wait_for()
    # Only the visible rows are in the DOM.
    assert page.get_by_role("treeitem").count() < 100
    limits = {int(parse_qs(urlsplit(url).query)["limit"][0]) for url in asked}
    assert max(limits) <= PAGE
    # A change far from the first page appears.
    client.put(f"/many/{KEYS - 1:06}a", "x")
    page.get_by_role("treeitem", name=f"{KEYS - 1:06}a").wait_for()


def test_first_hits_of_a_search_come_soon(page, client):
    page.goto("/#/keys")
    page.get_by_role("treeitem", name="many/").wait_for()
    page.get_by_label("Search keys and values").fill("value 99")
    began = time.monotonic()
    page.locator(".hits a").first.wait_for()
    # The bound leaves some slack for a busy machine.
    assert time.monotonic() - began < 2
