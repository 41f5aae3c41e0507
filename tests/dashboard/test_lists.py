"""Every row of the key tree has a name, and a long list of items is a single stop for the Tab key."""

import json
from urllib.parse import quote

import pytest

from coordinator_client import Put, connect
from tests.dashboard.actions import FLAG, confirm, save
from tests.dashboard.checks import SETTLED, check_view

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard"), pytest.mark.timeout(300)]

ODD_KEYS = {
    "/consul/team/": "(folder key)",
    "/": "(folder key)/",
    "//": "(folder key)",
    "/a//b": "b",
    "/a/": "(folder key)/",
    " ": "␣",
    "/b/   ": "␣ ␣",
    "/b/\u00a0": "U+00A0",
    "/b/\u3000/\ufe0f": "U+FE0F",
}
"""Maps keys to the names of their rows. The rows of `/` and `/a/` are also the folders `//` and `/a//`."""


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints, timeout_s=60) as client:
        yield client


def test_odd_keys_have_a_name_and_can_be_edited_and_deleted(page, client):
    for key in ODD_KEYS:
        client.put(key, "")
    rows = page.get_by_role("treeitem")

    def row_of(key):
        return rows.and_(page.locator(f'[href="#/keys?key={quote(key)}"]'))

    for key in ODD_KEYS:
        page.goto(f"/#/keys?key={quote(key)}")
        row_of(key).wait_for()
    assert all(text.strip() for text in rows.all_inner_texts())
    assert {key: row_of(key).text_content() for key in ODD_KEYS} == ODD_KEYS
    check_view(page, "odd-keys")
    for key in reversed(ODD_KEYS):
        row_of(key).click()
        row_of(key).and_(page.locator("[aria-selected=true]")).wait_for()
        page.get_by_role("button", name="Edit").click()
        page.get_by_role("textbox", name="Value").fill("edited")
        page.get_by_role("button", name="Review changes").click()
        save(page)
        page.get_by_role("button", name="Delete", exact=True).click()
        assert client.get(key).text == "edited"
        confirm(page, "Delete")
        row_of(key).wait_for(state="detached")
        assert client.get(key) is None


@pytest.mark.parametrize(
    ("view", "key", "value", "button"),
    [
        ("services", "/services/{}/instances/a", {"address": "10.0.0.7", "port": 80}, "Drain"),
        ("flags", "/flags/{}", FLAG, "Disable"),
        ("config", "/config/{}/default.json", {"port": 80}, "History"),
    ],
)
def test_the_keyboard_passes_a_long_list_at_once(page, client, view, key, value, button):
    def press(name):
        page.keyboard.press(name)
        page.evaluate(SETTLED)
        return page.evaluate("document.activeElement.innerText").split("\n")[0]

    def presses_until(text):
        return next((count for count in range(1, 20) if press("Tab").startswith(text)), 20)

    for start in range(0, 250, 50):
        keys = (key.format(f"item-{number:03}") for number in range(start, start + 50))
        client.txn().then(*(Put(each, json.dumps(value)) for each in keys)).commit()
    page.goto(f"/#/{view}/item-005")
    page.locator(".detail").get_by_text(button, exact=True).first.wait_for()
    page.get_by_role("button", name="Skip to content").press("Enter")
    assert presses_until(button) <= 8

    page.keyboard.press("/")
    keys = ("Tab", "ArrowDown", "PageDown", "Home", "ArrowUp", "End", "ArrowUp")
    assert [press(each) for each in keys] == [f"item-{n:03}" for n in (5, 6, 16, 0, 0, 199, 198)]
    assert [press(each) for each in ("Tab", "Enter", "ArrowDown")][1:] == ["item-200", "item-201"]
    press("Enter")
    page.get_by_role("heading", name="item-201").wait_for()
    page.locator(".detail").get_by_text(button, exact=True).first.wait_for()
    assert presses_until(button) <= 10
    check_view(page, f"long-list-{view}")
