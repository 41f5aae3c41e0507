"""The header and the first page tell the truth about the members and their elections, without scrolling."""

import re
from contextlib import ExitStack

import pytest

from coordinator_client import connect
from tests.cluster.secured import OPTIONAL, secured
from tests.dashboard.checks import check_view
from tests.dashboard.conftest import log_in, visit, visit_with_tls
from tests.support.ports import find_free_ports

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard"), pytest.mark.timeout(300)]

LAPTOP = {"width": 1366, "height": 650}
"""What a browser's own bars leave of a screen of 1366 x 768."""
HIDDEN = """() => [...document.querySelectorAll("#top .connection, #top nav a, .members tbody .badge")]
  .filter((each) => {
    const { left, right, bottom } = each.getBoundingClientRect();
    return ![left + 2, right - 2].every((x) => each.contains(document.elementFromPoint(x, bottom - 6)));
  })
  .map((each) => each.textContent)"""


def header_says(page, text):
    state = page.locator("#top .connection")
    state.get_by_text(text, exact=True).wait_for()
    green = state.locator(".dot").evaluate("(dot) => getComputedStyle(dot).backgroundColor")
    assert (green == "rgb(27, 122, 70)") == (text == "Live")


def member(page, number):
    return page.locator(".members tbody tr").filter(has_text=re.compile(f"^n{number}"))


def elections(page, newest):
    """Waits until the newest entry matches a pattern, and returns the entries, oldest first."""
    entries = page.locator(".elections li > span")
    entries.first.filter(has_text=re.compile(newest)).wait_for()
    return entries.all_inner_texts()[::-1]


def test_a_member_that_is_down_shows_whatever_the_services_do(browser, nodes):
    with connect(nodes.endpoints, timeout_s=60) as client, ExitStack() as stack:
        for number in range(200):
            name = f"{'a-long-name-' * 4}{number}"
            stack.enter_context(client.register(name, "10.0.0.7", 80, status="critical", ttl_s=120))
        with visit(browser, nodes.nodes[0].client, viewport=LAPTOP) as page:
            page.goto("/#/keys")
            header_says(page, "Live")
            nodes.kill(3)
            header_says(page, "1 node down")
            page.get_by_role("link", name="1 node down").click()
            member(page, 3).get_by_text("not connected").wait_for()
            page.get_by_role("link", name="195 more services").wait_for()
            page.locator(".findings").wait_for()
            assert not page.evaluate(HIDDEN)
            check_view(page, "member-down")
            nodes.restart(3)
            header_says(page, "Live")

            nodes.pause(2)
            header_says(page, "1 node down")
            nodes.resume(2)
            header_says(page, "Live")

            nodes.kill(1)
            header_says(page, "Reconnecting")
            member(page, 1).get_by_text("doesn't respond").wait_for()
            page.locator(".figures").get_by_text("unknown").wait_for()
            assert not page.evaluate(HIDDEN)
            nodes.restart(1)
            header_says(page, "Live")


def test_the_header_of_larger_clusters(page):
    def show(roles, down, **fields):
        members = [
            cluster["members"][0]
            | {"id": str(place), "name": f"{'long-' * 10}{place}", "role": role, "lag": 0}
            | {"connected": place not in down}
            for place, role in enumerate(roles)
        ]
        shown.update(cluster | {"members": members} | fields)

    cluster, shown = page.request.get("/api/v1/cluster").json(), {}
    five = ["leader", *["follower"] * 4]
    finding = {"check": "disk", "severity": "warning", "problem": "The disk is slow. " * 20}
    findings = {"checks": ["disk"], "findings": [finding] * 40}
    show(five, ())
    page.set_viewport_size(LAPTOP)
    page.route("**/api/v1/cluster", lambda route: route.fulfill(json=shown))
    page.route("**/api/v1/cluster/findings", lambda route: route.fulfill(json=findings))
    page.goto("/")
    page.locator(".findings").wait_for()
    for text, roles, down, fields in (
        ("2 nodes down", five, (3, 4), {}),
        ("1 learner down", [*five, "learner"], (5,), {}),
        ("No leader", five, (), {"leader": ""}),
        ("1 alarm", five, (), {"alarms": [{"kind": "disk", "member": "", "message": "Full."}]}),
        ("Live", five, (), {}),
    ):
        show(roles, down, **fields)
        header_says(page, text)
        assert not page.evaluate(HIDDEN), text
    page.route("**/api/v1/cluster", lambda route: route.fulfill(status=429, json={}))
    header_says(page, "Unknown")
    page.unroute_all()


def test_a_user_with_few_rights_sees_five_members_and_a_learner_over_tls(browser, tmp_path):
    with (
        secured(tmp_path, 5, auth_from_start=True, **OPTIONAL) as cluster,
        cluster.connect(*cluster.of_root) as root,
        visit_with_tls(browser, cluster.endpoints[0]) as page,
    ):
        root.add_user("a-viewer-with-a-long-name", "top")
        root.add_role("viewer")
        root.grant_role("a-viewer-with-a-long-name", "viewer")
        root.grant_permission("viewer", "read", "/team/")
        root.put("/team/", "a folder key")
        page.set_viewport_size(LAPTOP)
        page.goto("/#/keys")
        log_in(page, "a-viewer-with-a-long-name")
        page.get_by_role("treeitem", name="/team/").click()
        page.locator(".value").get_by_text("a folder key").wait_for()
        header_says(page, "Live")
        root.add_member("n6", f"127.0.0.1:{find_free_ports(1)[0]}")
        header_says(page, "1 learner down")
        page.goto("/#/cluster")
        member(page, 6).get_by_text("learner").wait_for()
        check_view(page, "learner")
        # The role root adds tabs, which must fit beside the words.
        root.grant_role("a-viewer-with-a-long-name", "root")
        page.reload()
        page.get_by_role("link", name="Access").wait_for()
        for number, text in ((5, "2 nodes down"), (4, "3 nodes down"), (3, "Outdated")):
            cluster.kill(number)
            header_says(page, text)
            member(page, number).get_by_text("not connected").wait_for()
            assert not page.evaluate(HIDDEN)
            check_view(page, f"five-members-without-{number}")


def test_elections(page, nodes):
    def move_to(number):
        with connect(nodes.endpoints, timeout_s=60) as client:
            client.transfer_leadership(f"n{number}")

    nodes.wait_ready()
    move_to(2)
    nodes.kill(1)
    nodes.restart(1)
    nodes.wait_ready()
    page.goto("/")
    assert len(elections(page, "n2 leads .*the first leader that n1 saw")) == 1
    for number in (3, 1, 2):
        move_to(number)
        found = elections(page, rf"n{number} leads in term \d+$")
    assert [each[:8] for each in found] == ["n2 leads", "n3 leads", "n1 leads", "n2 leads"]

    term = found[-1].split()[-1]
    nodes.kill(2)
    found = elections(page, "n[13] leads")
    assert found[4:-1] == [f"n1 lost contact with n2, the leader of term {term}"]

    # Without a majority, all elections fail.
    move_to(1)
    found = elections(page, "n1 leads")
    nodes.kill(3)
    header_says(page, "Outdated")
    stopped = f"n1 stopped leading in term {found[-1].split()[-1]}"
    assert elections(page, stopped) == [*found, stopped]
    check_view(page, "elections")

    nodes.kill(1)
    nodes.restart(1)
    page.locator("#banner").get_by_text("of unknown age").wait_for()
    page.get_by_text("n1 has seen no leader since it started.").wait_for()
    nodes.recover()
    elections(page, "leads in term")
