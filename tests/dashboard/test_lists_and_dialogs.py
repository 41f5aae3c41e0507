"""Lists keep their page and say where they end, and dialogs and numbers agree with what the node does."""

import json
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import Queue

import pytest

from coordinator.catalog.reading.index import EMPTIED_MAX
from coordinator.tools.localcluster import launch
from coordinator_client import Put, connect
from tests.cluster.harness import Cluster
from tests.dashboard.actions import FLAG, confirm
from tests.dashboard.checks import SETTLED, check_view, notice, rows
from tests.support.certificates import Authority
from tests.unit.access.teams import eureka_instance

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard"), pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def nodes(browser, authority, tmp_path_factory):
    with (
        pytest.MonkeyPatch.context() as patch,
        # A node from the fork server would not get SSL_CERT_FILE.
        closing(Cluster(tmp_path_factory.mktemp("lists"), launch.spawn)) as cluster,
    ):
        patch.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.0/8")
        patch.setenv("SSL_CERT_FILE", str(authority.file))
        cluster.start(1)
        yield cluster


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints, timeout_s=60) as client:
        yield client


@contextmanager
def webhook(client, authority, prefix):
    """Yields the id of a webhook, and a queue of the values that its receiver has got over HTTPS."""
    values = Queue()

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(204)
            self.end_headers()
            for event in body.get("events", ()):
                values.put(event["changes"][0]["value"])

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("receiver", "127.0.0.1"))
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server, ThreadPoolExecutor() as threads:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threads.submit(server.serve_forever, 0.05)
        with ExitStack() as stack:
            stack.callback(server.shutdown)
            url = f"https://127.0.0.1:{server.server_port}/changes"
            id = client.create_webhook(url, prefix=prefix).id
            stack.callback(client.delete_webhook, id)
            yield id, values


def fact(page, name, text):
    page.locator(f'dt:text-is("{name}") + dd').get_by_text(text, exact=True).wait_for()


def test_a_webhook_delivers_over_https(page, client, authority):
    with webhook(client, authority, "/trusted/") as (id, values):
        client.put("/trusted/a", "1")
        assert values.get(timeout=30) == "1"
        page.goto(f"/#/webhooks?id={id}")
        rows(page, "Last deliveries").filter(has_text="accepted").get_by_text("204").wait_for()
        fact(page, "State", "active")
        with notice(page, "The target accepted the test."):
            page.get_by_role("button", name="Send a test").click()


def test_a_webhook_names_a_certificate_that_is_not_trusted(page, client, tmp_path):
    with webhook(client, Authority(tmp_path), "/untrusted/") as (id, values):
        client.put("/untrusted/a", "1")
        page.goto(f"/#/webhooks?id={id}")
        fact(page, "State", "failing")
        rows(page, "Last deliveries").filter(has_text="failed").get_by_text("certific").wait_for()
        with notice(page, "certificate"):
            page.get_by_role("button", name="Send a test").click()
        check_view(page, "webhook-untrusted")
        assert values.empty()


def test_a_paused_webhook_counts_what_waits_for_it(page, client, authority):
    with webhook(client, authority, "/paused/") as (id, values):
        page.goto(f"/#/webhooks?id={id}")
        page.get_by_role("button", name="Pause").click()
        fact(page, "State", "paused")
        for value in "123":
            client.put("/paused/a", value)
            client.put("/unrelated", value)
        fact(page, "Behind by", "3 revisions")
        page.get_by_role("button", name="Delete").click()
        page.get_by_role("dialog").get_by_text("3 revisions").wait_for()
        confirm(page, "Cancel")
        page.get_by_role("link", name="All webhooks").click()
        rows(page, "Webhooks").get_by_text("3 revisions").wait_for()
        check_view(page, "webhooks-paused")
        rows(page, "Webhooks").get_by_role("link").click()
        page.get_by_role("button", name="Resume").click()
        assert [values.get(timeout=30) for _ in "123"] == list("123")
        fact(page, "Behind by", "0 revisions")


def test_ending_a_session_names_the_holder_and_its_locks(page, client):
    with client.session(60, metadata={"job": "nightly"}) as session, client.session(60) as other:
        client.put("/locks/busy/write-1", "host-2", session=other)
        for name in "backup", "busy":
            client.put(f"/locks/{name}/write-2", "host-1", session=session)
        page.goto(f"/#/sessions?id={session.id}")
        page.get_by_role("button", name="End session").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_text("nightly").wait_for()
        for name, role in ("backup", "holds"), ("busy", "waits"):
            row = dialog.get_by_role("row").filter(has_text=name)
            row.filter(has_text=role).get_by_text("host-1").wait_for()
        assert not dialog.get_by_role("alert").count()
        check_view(page, "end-session")
        confirm(page, "Cancel")


def test_a_session_says_when_it_has_more_locks_than_are_listed(page, client):
    with client.session(60) as session:
        for number in range(101):
            client.put(f"/locks/many-{number}/write-1", "", session=session)
        page.goto(f"/#/sessions?id={session.id}")
        page.get_by_text("Only the first 100 are listed.").wait_for()
        page.get_by_role("button", name="End session").click()
        page.get_by_role("dialog").get_by_text("Only the first 100 are listed.").wait_for()


def test_ending_a_holder_leads_back_to_the_filtered_locks(page, client):
    with client.session(60) as ended, client.session(60) as other:
        client.put("/locks/job-1/write-1", "", session=ended)
        client.put("/locks/job-2/write-1", "", session=other)
        page.goto("/#/sessions/locks?search=job-")
        rows(page, "Locks and elections").first.get_by_role("link").last.click()
        page.get_by_role("link", name="All locks and elections").wait_for()
        page.get_by_role("button", name="End session").click()
        confirm(page, "End session")
        page.wait_for_url("**/sessions/locks?search=job-")


def test_ending_the_session_of_a_node_warns(page, client, authority, nodes):
    with webhook(client, authority, "/own/") as (_, values):
        page.goto("/#/sessions?search=deliveries")
        rows(page, "Sessions").get_by_role("link").click()
        page.get_by_role("button", name="End session").click()
        warning = page.get_by_role("dialog").get_by_role("alert")
        warning.get_by_text(f"node {nodes.nodes[0].name}").wait_for()
        check_view(page, "end-own-session")
        with notice(page, "has ended"):
            confirm(page, "End session")
        client.put("/own/a", "afterwards")
        assert values.get(timeout=60) == "afterwards"


def test_deleting_a_user_says_that_its_sessions_end(page, client, nodes):
    nodes.wait_accounts()
    client.add_user("ann")
    page.goto("/#/access?user=ann")
    page.get_by_role("button", name="Delete").click()
    page.get_by_role("dialog").get_by_text("Its sessions expire, with their locks").wait_for()


def test_the_filter_for_locks_finds_every_holder(page, client):
    with ExitStack() as stack:
        for number in range(5):
            stack.enter_context(client.semaphore("uploads", 5, ttl_s=60, owner=f"host-{number}"))
        page.goto("/#/sessions/locks?search=HOST-4")
        rows(page, "Locks and elections").get_by_text("host-4").wait_for()


@pytest.fixture(scope="module")
def many(client):
    """Fills several lists beyond their first page."""
    with client.session(600) as session:
        for number in range(120):
            name, instance = f"item-{number:03}", {"address": f"10.0.0.{number + 1}", "port": 80}
            client.txn().then(
                Put(f"/flags/{name}", json.dumps(FLAG)),
                Put(f"/services/{name}/instances/a", json.dumps(instance)),
                Put(f"/services/big/instances/{name}", json.dumps(instance)),
                Put(f"/locks/{name}/write-1", "", session=session),
            ).commit()
        yield


@pytest.mark.parametrize(
    ("view", "back"),
    [
        ("sessions/locks?search=item", "All locks and elections"),
        ("flags?search=item", "All flags"),
        ("services?search=item", "All services"),
        ("services/big?search=item", "All instances"),
        ("machines?search=10.0", "All machines"),
    ],
)
def test_going_back_keeps_the_page_and_the_filter(page, many, view, back):
    page.goto(f"/#/{view}")
    first = page.locator(".records tbody a").first
    of_first_page = first.inner_text()
    page.get_by_role("button", name="Next").click()
    first.filter(has_not_text=of_first_page).wait_for()
    of_second_page, link = first.inner_text(), page.get_by_role("link", name=back)
    for go_back in page.go_back, link.click, page.reload:
        if go_back != page.reload:
            first.click()
            link.wait_for()
        go_back()
        page.get_by_text("Page 2").wait_for()
        first.filter(has_text=of_second_page).wait_for()
        assert view in page.url
    page.locator(".toolbar input").first.fill(view.partition("=")[2][:-1])
    page.get_by_text("Page 1").wait_for()


def test_an_emptied_page_does_not_deny_the_pages_before_it(page, client):
    with client.session(60) as session:
        for number in range(101):
            client.put(f"/locks/last-{number:03}/write-1", "", session=session)
        page.goto("/#/sessions/locks?search=last-")
        page.get_by_role("button", name="Next").click()
        page.get_by_role("link", name="last-100").wait_for()
        client.delete("/locks/last-100/write-1")
        page.get_by_text("There are no more after the previous page.").wait_for()


def test_a_machine_is_found_by_each_of_its_names(page):
    for number in range(10):
        body = eureka_instance("ALIASED", str(number), "10.7.0.1", hostName=f"alias-{number}")
        assert page.request.post("/eureka/apps/ALIASED", data=body).ok
    page.goto("/#/machines?search=alias-9")
    rows(page, "Machines").get_by_text("and 2 more").wait_for()
    page.get_by_role("link", name="10.7.0.1").click()
    page.locator(".heading").get_by_text("alias-9").wait_for()


def test_services_says_that_it_forgets_emptied_ones(page, client):
    keys = (f"/services/emptied-{number}/instances/a" for number in range(EMPTIED_MAX + 1))
    instance = json.dumps({"address": "10.7.0.2", "port": 80})
    client.txn().then(*(Put(key, instance) for key in keys)).commit(bulk=True)
    page.goto("/#/services?search=emptied-")
    rows(page, "Services").first.wait_for()
    note = page.get_by_text(f"Only the last {EMPTIED_MAX:,} services that lost")
    assert not note.count()
    client.delete("/services/emptied-", prefix=True)
    note.wait_for()


def test_roles_filters_and_counts_all_permissions(page, client):
    client.add_role("wide")
    with ThreadPoolExecutor(16) as threads:
        list(
            threads.map(
                lambda n: client.grant_permission("wide", "read", f"/wide/{n:04}"), range(1002)
            )
        )
    page.goto("/#/access/roles?search=/wide/1001")
    rows(page, "Roles").get_by_text("and 997 more").wait_for()
    page.get_by_role("link", name="wide").click()
    page.get_by_text("These are the first 1,000 of 1,002 rights.").wait_for()


def listen(page, channel):
    page.goto(f"/#/channels/{channel}")
    page.get_by_role("button", name="Listen").click()
    page.locator(".title").get_by_text("1 subscriber").wait_for()
    return page.get_by_role("list", name="Messages").get_by_role("listitem")


def test_another_channel_has_none_of_the_messages(page, client):
    messages = listen(page, "news")
    client.publish("news", "of news")
    messages.wait_for()
    page.goto("/#/channels/sport")
    page.get_by_role("heading", name="sport").wait_for()
    page.get_by_role("button", name="Listen").wait_for()
    assert not messages.count()


def test_a_channel_says_that_it_drops_old_messages(page, client):
    listen(page, "busy")
    for number in range(201):
        client.publish("busy", str(number))
    page.get_by_text("The last 200 of 201 messages.").wait_for()


def test_a_message_goes_to_the_channel_that_its_dialog_names(page):
    page.goto("/#/channels/other")
    page.goto("/#/channels/named")
    page.get_by_role("heading", name="named").wait_for()
    page.get_by_role("button", name="Publish").click()
    page.go_back()
    page.locator("h1", has_text="other").wait_for()
    with page.expect_request(lambda request: request.method == "POST") as sent:
        confirm(page, "Publish")
    assert sent.value.url.endswith("/channels/named")


@pytest.mark.parametrize("size", [(390, 700), (740, 360)])
def test_notices_cover_nothing_on_a_phone(page, size):
    before = page.viewport_size
    page.set_viewport_size(dict(zip(("width", "height"), size, strict=True)))
    try:
        page.goto("/#/channels/phone")
        for _ in range(3):
            page.get_by_role("button", name="Publish").click()
            with notice(page, "Delivered"):
                confirm(page, "Publish")
        page.evaluate(SETTLED)
        main, notices, tabs = (
            page.locator(each).bounding_box() for each in ("main", "#notices", "#top nav")
        )
        assert main["height"] > 100 and main["y"] + main["height"] <= notices["y"] + 1
        assert tabs["y"] < main["y"] or notices["y"] + notices["height"] <= tabs["y"] + 1
        check_view(page, "notices")
    finally:
        page.set_viewport_size(before)
