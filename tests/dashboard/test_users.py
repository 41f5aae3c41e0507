"""Users see what they may read, and edit what they may write."""

import pytest

from coordinator_client import connect
from tests.dashboard.checks import check_view
from tests.dashboard.conftest import log_in

pytestmark = [pytest.mark.ci, pytest.mark.xdist_group("dashboard")]


@pytest.fixture(scope="module")
def root(nodes):
    """Adds the users root and ann. Ann may write /shop/ and read /news/."""
    nodes.wait_accounts()
    with connect(nodes.endpoints, user="root", password="top", timeout_s=60) as root:
        for name in ("root", "ann"):
            root.add_user(name, "top")
        root.grant_role("root", "root")
        root.add_role("shop")
        root.grant_permission("shop", "read-write", "/shop/", prefix=True)
        root.grant_permission("shop", "read", "/news/", prefix=True)
        root.grant_role("ann", "shop")
        root.grant_permission("shop", "read", "/config/orders/", prefix=True)
        root.grant_permission("shop", "read", "/flags/ads/", prefix=True)
        for key in ("/shop/colour", "/news/today", "/secret/plan"):
            root.put(key, "blue")
        for application in ("orders", "payroll"):
            root.put(f"/config/{application}/default.yaml", "port: 80")
        for flag in ("ads/banner", "payroll"):
            root.put(f"/flags/{flag}", '{"variants": {"on": true}, "defaultVariant": "on"}')
        root.enable_auth()
        yield root
        # Turn authentication off, because the fixture compares the nodes' states, which would require the role root.
        root.disable_auth()


@pytest.fixture
def page(root, page):
    page.goto("/#/keys")
    return page


def test_wrong_password(page):
    log_in(page, "ann", "wrong")
    page.get_by_role("alert").wait_for()
    assert page.get_by_role("button", name="Log in").is_enabled()
    check_view(page, "login")


def test_page_shows_only_what_a_user_may_read(page, root):
    log_in(page, "ann")
    tree = page.get_by_role("tree")
    tree.get_by_role("treeitem", name="/shop").click()
    tree.get_by_role("treeitem", name="colour").click()
    page.locator(".value").get_by_text("blue").wait_for()
    assert not tree.get_by_text("secret").count()
    root.put("/shop/colour", "green")
    page.locator(".value").get_by_text("green").wait_for()
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox", name="Value").fill("red")
    page.get_by_role("button", name="Review changes").click()
    page.get_by_role("button", name="Save", exact=True).click()
    page.get_by_text("Saved as revision").wait_for()
    assert root.history("/shop/colour", limit=1)[0].author == "ann"
    page.goto("/#/keys?key=/news/today")
    page.get_by_text("read only").wait_for()
    assert page.locator(".detail .actions button").all_inner_texts() == ["Copy"]
    page.goto("/#/keys?key=/secret/plan")
    page.locator(".detail").get_by_text("may not").wait_for()
    page.get_by_role("button", name="Log out").click()
    page.get_by_role("heading", name="Log in").wait_for()


def test_new_password_ends_the_log_in(page, root):
    log_in(page, "ann")
    page.get_by_role("tree").get_by_text("/shop").wait_for()
    # The login survives a reload.
    page.reload()
    page.get_by_role("tree").get_by_text("/shop").wait_for()
    root.change_password("ann", "new")
    page.get_by_role("heading", name="Log in").wait_for()
    log_in(page, "ann", "new")
    page.get_by_role("tree").get_by_text("/shop").wait_for()
    root.change_password("ann", "top")


def test_configuration_and_flags_of_a_user(page, root):
    log_in(page, "ann")
    page.get_by_role("tree").get_by_text("/shop").wait_for()
    page.goto("/#/config/orders")
    page.get_by_role("link", name="default.yaml").wait_for()
    assert not page.get_by_text("payroll").count() and not page.locator("[data-changes]").count()
    # The values also depend on the shared documents.
    page.get_by_role("button", name="Values").click()
    page.get_by_text("/config/application/, which all applications share").wait_for()
    page.get_by_role("button", name="Programs").click()
    page.get_by_text("/system/config/programs/orders/").wait_for()
    page.get_by_role("button", name="History").click()
    page.locator(".added").get_by_text("port: 80").wait_for()
    page.goto("/#/flags/ads%2Fbanner")
    page.get_by_role("link", name="ads/banner").wait_for()
    page.get_by_text("read only").wait_for()
    assert not page.get_by_text("payroll").count() and not page.locator("[data-changes]").count()
    page.goto("/#/channels")
    page.get_by_role("heading", name="Messages of all nodes").wait_for()


def test_search_and_events_cover_all_that_a_user_may_read(page, root):
    for key in ("/shop/colour", "/news/today", "/secret/plan"):
        root.put(key, "purple")
    log_in(page, "ann")
    page.get_by_role("heading", name="What you may read").wait_for()
    page.get_by_label("Search keys and values").fill("purple")
    hits = page.locator(".hits .name")
    hits.first.wait_for()
    page.get_by_text("Searching").wait_for(state="detached")
    assert hits.all_inner_texts() == ["/news/today", "/shop/colour"]
    check_view(page, "keys-limited")
    page.get_by_label("Search keys and values").fill("no such text")
    page.get_by_text("Nothing found").wait_for()
    page.goto("/#/events")
    for key in ("/secret/plan", "/news/today", "/shop/colour"):
        root.put(key, "orange")
    names = page.locator("ol.events li").filter(has_text="orange").locator(".name")
    names.filter(has_text="/shop/colour").wait_for()
    assert names.all_inner_texts() == ["/shop/colour", "/news/today"]


def test_page_follows_a_change_of_rights(page, root):
    log_in(page, "ann")
    tab = page.get_by_role("navigation").get_by_role("link", name="Flags")
    tab.click()
    page.get_by_role("link", name="ads/banner").wait_for()
    root.revoke_permission("shop", "/flags/ads/", prefix=True)
    page.get_by_role("heading", name="No access").wait_for()
    assert not tab.count()
    root.grant_permission("shop", "read", "/flags/ads/", prefix=True)
