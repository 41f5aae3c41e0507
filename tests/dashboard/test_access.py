"""Tests the dashboard's pages for users, roles, quotas, the audit log and webhooks.

Also tests what a user with few rights sees on these pages and on the pages for services.
"""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

import pytest

from tests.dashboard.checks import check_view, notice, rows
from tests.dashboard.conftest import visit
from tests.dashboard.logins import nodes as nodes
from tests.dashboard.logins import open_as
from tests.dashboard.logins import root as root

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]


def test_users_roles_and_what_they_may_do(page, root):
    root.create_api_token("ann", description="<b>deployments</b>")
    open_as(page, "root", "access")
    ann = rows(page, "Users").filter(has_text="ann")
    ann.get_by_text("<b>deployments</b>").wait_for()
    check_view(page, "users")
    ann.get_by_role("link", name="shop").press("Enter")
    rows(page, "Rights").get_by_text("read keys with the prefix /locks/backup/").wait_for()
    check_view(page, "roles")
    page.go_back()
    ann.get_by_role("link", name="Check access").press("Enter")
    page.get_by_label("Kind").select_option("service")
    page.get_by_label("Name").press_sequentially("mail")
    verdict = page.locator(".verdict")
    verdict.get_by_text("ann may read the service mail.").wait_for()
    verdict.get_by_text("the role 'shop' allows it").wait_for()
    page.get_by_role("combobox", name="Access").select_option("write")
    verdict.get_by_text("ann may not write the service mail.").wait_for()
    check_view(page, "check")


def test_quotas_and_the_audit_log(page, root):
    root.put("/shop/colour", "blue")
    root.set_quota(user="ann", sessions=10, writes_per_s=100)
    open_as(page, "root", "access/quotas")
    page.get_by_role("button", name="Limit a prefix").press("Enter")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Prefix").fill("/shop/c")
    dialog.get_by_label("Keys").fill("1")
    page.keyboard.press("Enter")
    row = rows(page, "Quotas").filter(has_text="/shop/c")
    row.get_by_text("1 of 1 full").wait_for()
    rows(page, "Usage").get_by_text("root").wait_for()
    check_view(page, "quotas")
    row.get_by_role("button", name="Edit").click()
    dialog.get_by_label("Keys").fill("1k")
    page.keyboard.press("Enter")
    dialog.get_by_text('"1k" is no whole number').wait_for()
    assert dialog.get_by_label("Keys").input_value() == "1k"
    dialog.get_by_label("Keys").fill("2000")
    page.keyboard.press("Enter")
    row.get_by_text("1 of 2,000").wait_for()
    row.get_by_role("button", name="Delete").click()
    dialog.get_by_role("button", name="Delete").click()
    row.wait_for(state="detached")
    page.get_by_role("link", name="Audit log").click()
    entries = rows(page, "Audit log")
    entries.filter(has_text="login").first.wait_for()
    check_view(page, "audit")
    page.get_by_label("Prefix of keys").fill("/shop/c")
    entries.filter(has_text="login").first.wait_for(state="detached")
    assert "delete quota: keys with the prefix /shop/c" in entries.first.inner_text()


class Target(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(self.server.status)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def target():
    with ThreadingHTTPServer(("127.0.0.1", 0), Target) as server:
        server.status = 204
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def test_webhook_with_its_last_deliveries(page, root, nodes, target):
    url = f"http://127.0.0.1:{target.server_port}/{'hook/' * 40}"
    wanted = json.dumps({"url": url, "prefix": "/shop/"}).encode()
    headers = {"Authorization": f"Bearer {root.issue_token('ann', 'top').token}"}
    urlopen(Request(f"http://{nodes.nodes[0].client}/api/v1/webhooks", wanted, headers)).close()
    root.put("/shop/size", "1")
    open_as(page, "ann", "webhooks")
    rows(page, "Webhooks").get_by_role("link").press("Enter")
    deliveries = rows(page, "Last deliveries")
    deliveries.get_by_text("status 204").wait_for()
    with notice(page, "The target accepted the test."):
        page.get_by_role("button", name="Send a test").click()
    target.status = 503
    root.put("/shop/size", "2")
    deliveries.first.get_by_text("status 503").wait_for()
    check_view(page, "webhook")
    page.get_by_role("button", name="Pause").click()
    page.get_by_role("button", name="Resume").wait_for()
    page.get_by_role("link", name="All webhooks").click()
    rows(page, "Webhooks").get_by_text("paused").wait_for()
    check_view(page, "webhooks")
    rows(page, "Webhooks").get_by_role("link").click()
    page.get_by_role("button", name="Delete").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_text("You have no webhooks.").wait_for()


def test_a_limited_user_gets_no_button_that_cannot_work(page, root):
    refused = []

    def note(response):
        if response.status == 403:
            refused.append(response.url)

    root.set_quota(user="ann", sessions=10)
    buttons = page.locator("main [data-changes]")
    with (
        root.register("shop", "10.0.0.7", 80, id="shop-1", ttl_s=60),
        root.register("mail", "10.0.0.8", 80, id="mail-1", ttl_s=60),
        root.lock("backup", ttl_s=60) as lock,
        root.lock("payroll", ttl_s=60),
    ):
        page.on("response", note)
        open_as(page, "ann", "services/shop")
        page.get_by_role("button", name="Drain shop-1").wait_for()
        for view, text in (
            ("services/mail", "10.0.0.8:80"),
            ("services/mail?instance=mail-1", "Recent changes"),
            ("sessions", "No session is open."),
            ("sessions/locks", "backup"),
            (f"sessions?id={lock.session.id}", "/locks/backup/write-"),
            ("access", "Password"),
            ("access/roles", "--discover mail"),
            ("access/check?name=/shop/a", "ann may read the key /shop/a."),
            ("access/quotas", "0 of 10"),
        ):
            page.goto(f"/#/{view}")
            page.locator("main").get_by_text(text).first.wait_for()
            assert not buttons.count(), view
            assert not page.get_by_text("payroll").count(), view
        assert not page.get_by_role("link", name="Audit log").count()
        page.remove_listener("response", note)
    assert not refused


def test_last_known_state_without_a_majority(browser, root, nodes):
    # Nothing keeps it alive, so no client of this test needs the cluster meanwhile.
    headers = {"Authorization": f"Bearer {root.issue_token('root', 'top').token}"}
    api = f"http://{nodes.nodes[0].client}/api/v1"
    instance = json.dumps({"address": "10.0.0.9", "port": 80, "ttl_s": 600}).encode()
    with urlopen(Request(f"{api}/services/db/db-1", instance, headers, method="PUT")) as reply:
        session = json.load(reply)["session"]
    lock = f"{api}/keys/locks/db/write-1?session={session}"
    urlopen(Request(lock, b"host-9", headers, method="PUT")).close()
    with visit(browser, nodes.nodes[0].client) as page:
        open_as(page, "root", f"sessions?id={session}")
        page.locator("[data-changes]:enabled").wait_for()
        try:
            nodes.kill(2)
            nodes.kill(3)
            page.get_by_text("not known without a leader").wait_for()
            page.locator("[data-changes]:disabled").wait_for()
            for view, text in (
                ("services/db", "10.0.0.9:80"),
                ("services/db?instance=db-1", "the HTTP API"),
                ("sessions/locks", "host-9"),
                ("access/roles", "--discover mail"),
                ("access/check?user=ann&name=/a", "ann may not read the key /a."),
                ("access/quotas", "Usage"),
                ("access/audit", "login"),
            ):
                page.goto(f"/#/{view}")
                page.locator("main").get_by_text(text).locator("visible=true").first.wait_for()
                assert "majority" in page.locator("#banner").inner_text(), view
                assert not page.locator("[data-changes]:enabled").count(), view
        finally:
            nodes.recover()
