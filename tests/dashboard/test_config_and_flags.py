"""Operators change configuration and feature flags on the page, and go back."""

from __future__ import annotations

import json

import pytest

from coordinator_client import connect

pytestmark = [pytest.mark.ci, pytest.mark.xdist_group("dashboard")]

FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints) as client:
        yield client


def confirm(page, name):
    page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()


def test_configuration_is_compared_and_rolled_back(page, client):
    old = client.put("/config/orders/default.yaml", "port: 80\nworkers: 4\n").revision
    client.put("/config/orders/prod.yaml", "workers: 8\n")
    page.goto("/#/config/orders?show=values&profile=prod")
    row = page.get_by_role("row").filter(has_text="workers")
    row.get_by_text("8", exact=True).wait_for()
    row.get_by_text("orders-prod.yaml").wait_for()
    client.put("/config/orders/default.yaml", "port: 81\nworkers: 4\n")
    page.get_by_role("row").filter(has_text="port").get_by_text("81").wait_for()
    client.compact(client.put("/busy", "").revision)
    page.get_by_role("button", name="History").click()
    page.locator(".added").get_by_text("port: 81").wait_for()
    page.get_by_role("button", name=f"Roll back to revision {old}").click()
    dialog = page.get_by_role("dialog")
    dialog.locator(".removed").get_by_text("port: 81").wait_for()
    dialog.get_by_text("deleted").wait_for()
    assert client.get("/config/orders/default.yaml").text.startswith("port: 81")
    confirm(page, "Roll back")
    page.get_by_text("Rolled back").wait_for()
    assert client.get("/config/orders/default.yaml").text == "port: 80\nworkers: 4\n"
    assert client.get("/config/orders/prod.yaml") is None


def test_a_revision_that_is_not_kept_in_full_is_named(page, client):
    old = client.put("/config/billing/default.yaml", "port: 80\n").revision
    last = client.put("/busy", "").revision
    client.put("/config/billing/default.yaml", "port: 81\n")
    # As after an upgrade, for a revision that was compacted before it.
    gap = {"reason": "COMPACTED", "message": "no longer kept"}
    page.route(f"**/billing/diff?from={old}", lambda route: route.fulfill(status=410, json=gap))
    page.goto("/#/config/billing?show=history")
    page.get_by_role("button", name=f"Roll back to revision {old}").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_text(f"Revision {old} is not kept in full").wait_for()
    dialog.get_by_text(f"Roll back to revision {last}?").wait_for()
    confirm(page, "Roll back")
    page.get_by_text("Rolled back").wait_for()
    assert client.get("/config/billing/default.yaml").text == "port: 80\n"


def test_new_version_goes_to_some_programs_first(page, client):
    client.put("/config/mail/default.yaml", "port: 25\n")
    page.goto("/#/config/mail")
    page.get_by_role("row").filter(has_text="default.yaml").get_by_text("in use").wait_for()
    following = {"key": "/config/mail/default.yaml", "value": "port: 26\n", "percent": 10}
    page.request.post("/api/v1/config/mail/rollout", data=following)
    page.get_by_text("10 % of the instances").wait_for()
    page.locator(".added").get_by_text("port: 26").wait_for()
    page.get_by_role("button", name="Give it to all").click()
    page.get_by_text("10 % of the instances").wait_for(state="detached")
    assert client.get("/config/mail/default.yaml").text == "port: 26\n"


def test_flag_is_rolled_out_and_turned_off(page, client):
    definition = lambda: json.loads(client.get("/flags/new-checkout").text)  # noqa: E731
    client.put("/flags/new-checkout", json.dumps(FLAG))
    page.goto("/#/flags/new-checkout")
    page.get_by_role("button", name="10 %").click()
    confirm(page, "Change")
    page.get_by_text("10 % get on").first.wait_for()
    assert definition()["rollout"] == {"variant": "on", "percent": 10}
    page.get_by_role("button", name="Turn off").click()
    confirm(page, "Turn off")
    page.get_by_text("turned off", exact=True).wait_for()
    assert definition()["state"] == "DISABLED"
    page.get_by_role("button", name="Turn on").click()
    page.get_by_text("turned off", exact=True).wait_for(state="detached")
    assert definition()["rollout"]["percent"] == 10


def test_new_flag_and_a_mistake_in_one(page, client):
    page.goto("/#/flags")
    page.get_by_role("button", name="New flag").click()
    page.get_by_label("Name").fill("shop/banner")
    confirm(page, "Create")
    page.get_by_role("heading", name="shop/banner").wait_for()
    client.put("/flags/shop/banner", "no definition")
    page.get_by_role("alert").get_by_text("can't be used").wait_for()


def test_rollout_that_the_nodes_ended(page, client):
    rollout = {"variant": "on", "percent": 20, "gates": [{"metric": "errors", "max": 0.05}]}
    client.put("/flags/risky", json.dumps(FLAG | {"rollout": rollout}))
    page.goto("/#/flags/risky")
    page.get_by_text("Ends if errors is above 0.05").wait_for()
    page.request.post("/api/v1/flags/risky/metrics", data={"errors": 0.07})
    page.get_by_role("alert").get_by_text("errors is 0.07").wait_for()
    page.get_by_role("button", name="0 %", exact=True, pressed=True).wait_for()
