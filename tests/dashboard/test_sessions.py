"""Tests how the dashboard shows sessions, and the locks and elections of real clients."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

import pytest
from kazoo.client import KazooClient

from coordinator_client import connect
from tests.dashboard.checks import check_view, notice, rows

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints, timeout_s=60) as client:
        yield client


def test_ending_the_session_of_a_holder_lets_the_next_one_in(page, client):
    holder = client.lock("backup", ttl_s=60, owner="<b>host-1</b>")
    waiter = client.lock("backup", ttl_s=60, owner="host-2")

    def take_turn():
        with waiter:
            pass

    holder.acquire()
    session = holder.session.id
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(take_turn)
        try:
            page.goto("/#/sessions/locks")
            rows(page, "Locks and elections").get_by_role("link", name="backup").press("Enter")
            contenders = rows(page, "Contenders")
            contenders.filter(has_text="host-2").get_by_text("waits").wait_for()
            contenders.filter(has_text="<b>host-1</b>").get_by_text("holds").wait_for()
            check_view(page, "lock")
            page.get_by_role("link", name=str(session)).press("Enter")
            rows(page, "Locks and elections").get_by_text("holds").wait_for()
            check_view(page, "session")
            page.get_by_role("button", name="End session").press("Enter")
            page.get_by_role("dialog").get_by_text("Others can then take backup").wait_for()
            page.keyboard.press("Escape")
            page.get_by_role("dialog").wait_for(state="detached")
            assert client.get_session(session).id == session
            page.get_by_role("button", name="End session").press("Enter")
            with notice(page, f"Session {session} has ended."):
                page.get_by_role("dialog").get_by_role("button", name="End session").press("Enter")
            waiting.result()
        finally:
            holder.release()
    page.goto(f"/#/sessions?id={session}")
    page.get_by_text(f"there is no session {session}").wait_for()


def test_sessions_are_found(page, client):
    metadata = {"job": "<b>report</b>", "note": "x" * 500}
    with client.session(60, metadata=metadata) as report, client.session(60) as other:
        client.put("/jobs/other", "", session=other)
        page.goto("/#/sessions")
        sessions = rows(page, "Sessions")
        sessions.filter(has_text=str(other.id)).get_by_text("/jobs/other").wait_for()
        check_view(page, "sessions")
        page.keyboard.press("/")
        page.keyboard.type("REPORT")
        sessions.get_by_text(str(other.id)).wait_for(state="detached")
        sessions.filter(has_text="job=<b>report</b>").get_by_text(str(report.id)).wait_for()


def test_locks_of_all_interfaces(page, client, nodes):
    node = nodes.nodes[0]

    def send(method, url, document):
        with urlopen(
            Request(f"http://{url}", json.dumps(document).encode(), method=method)
        ) as reply:
            return json.load(reply)

    consul = node.gateways["consul"]
    session = send("PUT", f"{consul}/v1/session/create", {})["ID"]
    assert send("PUT", f"{consul}/v1/kv/jobs/mail?acquire={session}", "host-c")
    lease = send("POST", f"{node.client}/v3/lease/grant", {"TTL": 600})["ID"]
    name, value = (base64.b64encode(each).decode() for each in (b"scheduler", b"host-e"))
    campaign = {"name": name, "lease": lease, "value": value}
    send("POST", f"{node.client}/v3/election/campaign", campaign)
    zookeeper = KazooClient(node.gateways["zookeeper"], timeout=40)
    zookeeper.start(60)
    try:
        readers = [zookeeper.ReadLock("/index", f"host-z{number}") for number in range(2)]
        assert all(reader.acquire() for reader in readers)
        with client.semaphore("uploads", 3, ttl_s=60, owner="host-n"):
            page.goto("/#/sessions/locks")
            for name, kind, holder in (
                ("jobs/mail", "lock (Consul)", "host-c"),
                ("scheduler", "election (etcd)", "host-e"),
                ("/index", "lock (ZooKeeper)", "host-z1"),
                ("uploads", "semaphore", "host-n"),
            ):
                row = rows(page, "Locks and elections").filter(has_text=name)
                row.filter(has_text=kind).get_by_text(holder).wait_for()
            check_view(page, "locks")
    finally:
        zookeeper.stop()
        zookeeper.close()
