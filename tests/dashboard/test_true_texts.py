"""What Cluster, Services, Machines and Graph say about health, ages, clicks, rights and outages is true."""

import json
import re
import time
from contextlib import ExitStack

import pytest

from coordinator_client import connect
from tests.dashboard import logins
from tests.dashboard.actions import confirm
from tests.dashboard.checks import check_view, notice, rows
from tests.dashboard.logins import open_as

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard"), pytest.mark.timeout(300)]

nodes, root = logins.nodes, logins.root

RECORD_BANNER = """() => {
  const banner = document.getElementById("banner");
  window.announced = "";
  new MutationObserver(() => (window.announced += banner.textContent))
    .observe(banner, { childList: true, subtree: true, characterData: true });
}"""


def define(root, service, address, id="a"):
    root.put(f"/services/{service}/instances/{id}", json.dumps({"address": address, "port": 80}))


def drain_machine(page):
    page.get_by_role("button", name="Drain machine", exact=True).click()
    with notice(page, " drained."):
        confirm(page, "Drain")


def test_all_views_have_one_word_for_a_service_without_a_healthy_instance(page, nodes, root):
    healths = {"sick": "down", "booting": "unavailable", "parked": "unavailable"}
    with ExitStack() as stack:
        front = stack.enter_context(connect(nodes.endpoints, user="root", password="top"))
        stack.enter_context(front.register("front", "10.0.1.9", 80, ttl_s=120))
        for name, status in ("sick", "critical"), ("booting", "starting"), ("parked", "draining"):
            instance = stack.enter_context(root.register(name, "10.0.1.1", 80, ttl_s=120))
            instance.set_state(status)
            # An instance that leaves as `critical` would leave a dead service for the next test.
            stack.callback(instance.set_state, "draining")
        for name in ("sick", "parked"):
            stack.enter_context(front.discover(name))

        open_as(page, "root", "cluster")
        items = page.locator(".failed-services li")
        for name, health in healths.items():
            items.filter(has_text=name).get_by_text(health, exact=True).wait_for()
        items.filter(has_text="parked").get_by_text("Affects front").wait_for()
        assert "sick" in items.first.inner_text()
        check_view(page, "unavailable-landing")

        page.goto("/#/graph")
        for name in ("sick: down", "parked: unavailable", "front: affected"):
            page.locator(".drawing").get_by_role("link", name=name, exact=True).wait_for()
        page.get_by_text("booting (unavailable)").wait_for()
        assert page.locator(".box.failed").count() == 1
        check_view(page, "unavailable-graph")

        page.goto("/#/services")
        for name, health in healths.items():
            rows(page, "Services").filter(has_text=name).get_by_text(health, exact=True).wait_for()
        page.get_by_role("link", name="parked").click()
        side = page.get_by_role("complementary").get_by_role("link")
        side.filter(has_text="parked").locator(".dot.warning").wait_for()
        assert side.filter(has=page.locator(".dot.bad")).count() == 1

        metrics = page.request.get("/metrics").text()
        assert re.findall(r"^coordinator_service_down\{.*\} (.*)", metrics, re.MULTILINE) == ["1.0"]


def test_ages_advance_on_the_page_of_a_machine_and_in_a_dialog(page, root):
    define(root, "aging", "10.0.2.1")
    open_as(page, "root", "machines?machine=10.0.2.1")
    drain_machine(page)
    age = rows(page, "Instances").locator("time")
    age.get_by_text(re.compile(r"^\d+ s ago")).wait_for()
    page.get_by_role("button", name="Remove a").click()
    in_dialog = page.get_by_role("dialog").locator("time")
    in_dialog.wait_for()
    # The drain's own reload of the page may redraw the age once.
    for hours in (2, 3):
        page.evaluate("(ms) => { Date.now = () => ms; }", (time.time() + hours * 3600) * 1000)
        for each in (age, in_dialog):
            each.get_by_text(f"{hours} h ago").wait_for()
    root.delete("/services/aging/", prefix=True)


def test_a_double_click_acts_once(page, root):
    def second_click(name):
        page.get_by_role("button", name=name, exact=True).hover()
        page.mouse.down(click_count=2)
        page.mouse.up(click_count=2)

    define(root, "clicked", "10.0.3.1")
    open_as(page, "root", "machines?machine=10.0.3.1")
    drain_machine(page)
    sent = []
    page.on("request", record := lambda request: sent.append(request.url.rpartition("/")[2]))
    with notice(page, "1 instance on 10.0.3.1 undrained."):
        page.get_by_role("button", name="Undrain machine").dblclick()
    # The first click may put another button under the pointer.
    second_click("Drain a")
    page.evaluate("fetch('/livez')")
    page.remove_listener("request", record)
    assert (sent.count("undrain"), sent.count("a")) == (1, 0)

    # With the keyboard, the request is sent twice.
    drain_machine(page)
    with notice(page, "10.0.3.1 is undrained. No instance has changed."):
        page.get_by_role("button", name="Undrain machine").evaluate(
            "(button) => { button.click(); button.click(); }"
        )


def test_a_viewer_learns_which_right_the_graph_needs(page, root):
    root.add_user("viewer", "top")
    root.add_role("viewer")
    root.grant_role("viewer", "viewer")
    root.grant_permission("viewer", "read", "/", prefix=True)
    open_as(page, "viewer", "graph")
    page.get_by_role("heading", name="No access").wait_for()
    assert "needs the right to register a service" in page.locator("main").inner_text()


def test_lists_say_where_they_end(page, root):
    for number in range(101):
        define(root, "churn", "10.0.4.1", f"i{number}")
    root.delete("/services/churn/", prefix=True)
    open_as(page, "root", "services/churn")
    page.get_by_role("button", name="Show up to 100").click()
    page.get_by_text("Only the last 100 are shown.").wait_for()

    for number in range(51):
        definition = {"address": "10.0.4.1", "port": number + 1, "tags": [f"t{number}"]}
        root.put("/services/churn/instances/a", json.dumps(definition))
    page.goto("/#/services/churn?instance=a")
    page.get_by_text("Only the last 50 are shown.").wait_for()

    for number in range(20):
        tags = [f"t{number}-{each}" for each in range(11)]
        definition = {"address": "10.0.4.1", "port": 80, "tags": tags}
        root.put(f"/services/churn/instances/t{number}", json.dumps(definition))
    for view in ("services/churn", "machines"):
        page.goto(f"/#/{view}")
        page.locator(f"main.{view.partition('/')[0]}").get_by_text(
            "200 most frequent tags"
        ).wait_for()
    check_view(page, "many-tags")


def test_the_page_claims_nothing_about_the_present_after_its_node_is_killed(page, nodes, root):
    open_as(page, "root", "cluster")
    main = page.locator("main")
    page.locator(".members").get_by_text(re.compile(r"^\d+ (s|min)$")).first.wait_for()
    page.evaluate(RECORD_BANNER)
    # The stream then fails several times before the page knows that the node is gone.
    page.route("**/api/v1/cluster", lambda route: None)
    with page.expect_request("**/api/v1/cluster"):
        pass
    nodes.kill(1)
    try:
        for _ in range(3):
            page.wait_for_event("requestfailed", lambda request: "/cluster/live" in request.url)
        page.unroute_all(behavior="ignoreErrors")
        page.locator("#banner").get_by_text("n1 doesn't respond").wait_for()
        page.locator(".figures").get_by_text("unknown").wait_for()
        check_view(page, "own-node-killed")
        texts = {"banner": page.evaluate("window.announced"), "open": main.inner_text()}
        for view in ("services", "graph", "machines", "cluster"):
            page.goto(f"/#/{view}")
            page.locator(f"main.{view} > *").first.wait_for(state="attached")
            texts[view] = main.inner_text()
        false = re.compile(
            r"proxy|follower|\d (?:s|min)\t|\bnow\b(?! on)|Loading|has seen no leader"
        )
        assert {name: found for name, text in texts.items() if (found := false.findall(text))} == {}
    finally:
        nodes.restart(1)
        nodes.wait_ready()
    page.locator(".members").get_by_text("follower").first.wait_for()
