"""Config, Flags and Log out say what a click does, where a list ends, and which document programs use or refuse."""

import json
import re
from dataclasses import dataclass

import pytest

from tests.dashboard.actions import FLAG, confirm, edit
from tests.dashboard.checks import check_view, notice, rows
from tests.dashboard.conftest import Tab
from tests.dashboard.logins import nodes as nodes
from tests.dashboard.logins import open_as
from tests.dashboard.logins import root as root

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]


@dataclass
class Settings:
    port: int


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def test_a_rollback_shows_the_merged_values_and_spares_shared_settings(page, root):
    root.put("/config/application/default.yaml", "timeout: 5\n")
    old = root.put("/config/cart/default.yaml", "port: 80\n").revision
    root.put("/config/cart/default.yaml", "port: 81\ntimeout: 7\n")
    root.put("/config/cart/default@beta.yaml", "port: 82\n")
    root.put("/config/cart/default.yaml+next", json.dumps({"document": "port: 83", "percent": 5}))
    root.put("/config/application/default.yaml", "timeout: 6\n")
    open_as(page, "root", "config/cart?show=history")
    button(page, f"Roll back to revision {old}").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_text("Shared settings, below /config/application/, stay as they are").wait_for()
    dialog.get_by_text("The rollout of default.yaml is withdrawn").wait_for()
    for profile, wanted in (
        ("default", [["port", "81", "80"], ["timeout", "7", "6"]]),
        ("default with the label beta", [["port", "82", "not set"]]),
    ):
        found = rows(page, f"Values for the profile {profile}").all()
        assert sorted(row.locator("th, td").all_inner_texts() for row in found) == wanted
    check_view(page, "config-rollback")
    confirm(page, "Roll back")
    page.get_by_text("Rolled back").wait_for()
    with root.config("cart") as merged:
        assert dict(merged.current) == {"port": 80, "timeout": 6}
    root.delete("/config/application/default.yaml")


@pytest.mark.parametrize("view", ["config/late?document=default.yaml", "keys?key={key}"])
@pytest.mark.parametrize(("values", "width"), [(1, 1280), (60, 1280), (60, 390)])
def test_a_click_on_save_outlasts_the_arrival_of_the_merged_values(page, root, view, values, width):
    key, held, before = "/config/late/default.yaml", [], page.viewport_size
    root.put(key, "a: 1\n")
    page.set_viewport_size({"width": width, "height": 720})
    page.route(re.compile("preview="), lambda route: held.append(route))
    try:
        open_as(page, "root", view.format(key=key))
        button(page, "Edit").click()
        text = json.dumps({f"n{number}": 1 for number in range(values)})
        page.get_by_role("textbox", name="Value").fill(text)
        with page.expect_request(re.compile("preview=")):
            button(page, "Review changes").click()
        button(page, "Save").hover()
        page.mouse.down()
        held.pop().continue_()
        page.get_by_role("region", name="Merged values").wait_for()
        page.mouse.up()
        page.get_by_text("Saved as revision").wait_for()
        assert root.get(key).text == text
    finally:
        page.unroute_all()
        page.set_viewport_size(before)


def test_a_rollback_that_a_schema_refuses_is_not_offered(page, root):
    key = "/config/strict/default.yaml"
    old = root.put(key, "port: 8080\n").revision
    root.put(key, "port: 80\n")
    root.put(f"/system/schemas{key}", json.dumps({"properties": {"port": {"maximum": 100}}}))
    open_as(page, "root", "config/strict?show=history")
    with notice(page, f"Revision {old} can't be restored: {key} does not fit its schema"):
        button(page, f"Roll back to revision {old}").click()


def test_older_changes_come_on_request(page, root):
    first, *_ = (root.put("/config/busy/default.yaml", f"n: {n}\n").revision for n in range(105))
    open_as(page, "root", "config/busy?show=history")
    changes = page.locator(".history > li")
    button(page, "Show older changes").wait_for()
    assert changes.count() == 100
    changes.last.locator(".unfold").click()
    changes.last.locator(".removed").get_by_text("n: 4").wait_for()
    button(page, "Show older changes").click()
    page.get_by_text("No older changes are kept.").wait_for()
    root.put("/config/busy/default.yaml", "n: last\n")
    changes.nth(105).get_by_role("button", name=f"Roll back to revision {first}").wait_for()
    changes.last.locator(".unfold").click()
    changes.last.get_by_text("new", exact=True).wait_for()


def test_values_offers_every_profile_and_label(page, root):
    conditional = "port: 1\n---\nspring.config.activate.on-profile: eu | us\nport: 2\n"
    root.put("/config/mail/default.yaml", conditional)
    root.put("/config/application/staging.yaml", "port: 3\n")
    root.put("/config/mail/canary@beta.yaml", "port: 4\n")
    open_as(page, "root", "config/mail?show=values")
    profiles = page.get_by_role("group", name="Profile").get_by_role("button")
    value = page.locator(".properties td.code")
    for profile, port in ("eu", "2"), ("staging", "3"):
        button(page, profile).click()
        value.get_by_text(port, exact=True).wait_for()
    assert profiles.all_inner_texts() == ["default", "eu", "staging", "us"]
    page.get_by_role("group", name="Label").get_by_role("button", name="beta").click()
    button(page, "canary").click()
    value.get_by_text("4", exact=True).wait_for()
    assert profiles.all_inner_texts() == ["default", "canary"]
    check_view(page, "config-profiles")
    root.delete("/config/application/staging.yaml")


def test_badges_are_on_the_documents_that_programs_use_and_refuse(page, root):
    def shows(**states):
        for name, state in states.items():
            row = rows(page, "Documents").filter(has_text=f"{name}.yaml")
            row.get_by_text(state, exact=True).wait_for()

    for name in ("default", "prod", "test"):
        root.put(f"/config/till/{name}.yaml", "port: 80\n" if name == "default" else "a: 1\n")
    open_as(page, "root", "config/till")
    with root.config("till", profile="prod", into=Settings):
        shows(default="in use", prod="in use", test="readable")
        root.put("/config/till/default.yaml", "port: high\n")
        shows(default="refused", prod="in use")
        root.put("/config/till/prod.yaml", "a: 2\n")
        shows(prod="readable", default="refused", test="readable")
        check_view(page, "config-badges")
        root.put("/config/till/default.yaml", "port: 80\n")
        root.put("/config/application/prod.yaml", "port: higher\n")
        shows(default="in use")
        page.goto("/#/config/application")
        shows(prod="refused")
    root.delete("/config/application/prod.yaml")
    page.goto("/#/config")
    rows(page, "Applications").filter(has_text="till").get_by_text("readable").wait_for()


def test_new_flag_names_the_field_and_the_cure(page, root):
    root.put("/flags/taken", json.dumps(FLAG))
    open_as(page, "root", "flags")
    button(page, "New flag").click()
    dialog = page.get_by_role("dialog")
    for name, cause, cure in (
        ("taken", "exists already", "Choose another name"),
        ("shop//banner", "between slashes", "such as new-checkout"),
        ("..", "'..'", "such as new-checkout"),
        (" ", "1 to", "such as new-checkout"),
    ):
        dialog.get_by_label("Name").fill(name)
        confirm(page, "Create")
        text = dialog.get_by_role("alert").filter(has_text=cause).inner_text()
        assert text.startswith("Name: ") and cure in text
        assert dialog.get_by_label("Name").input_value() == name
    check_view(page, "flag-new-mistake")
    dialog.get_by_label("Name").fill("pasted ")
    confirm(page, "Create")
    page.get_by_role("heading", name="pasted").wait_for()
    assert root.get("/flags/pasted")


def test_log_out_asks_before_it_drops_unsaved_changes(page, root):
    root.put("/motd", "old")
    root.put("/flags/drafted", json.dumps(FLAG))
    open_as(page, "root", "flags/drafted")
    button(page, "Add a rule").click()
    page.get_by_label("Attribute", exact=True).fill("plan")
    edit(page, "/motd", "typed")
    button(page, "Log out").click()
    dialog = page.get_by_role("dialog")
    dialog.wait_for()
    assert sorted(dialog.get_by_role("listitem").all_inner_texts()) == [
        "/motd",
        "the rule of drafted",
    ]
    check_view(page, "logout-drafts")
    confirm(page, "Cancel")
    page.locator(".added").get_by_text("typed").wait_for()
    with Tab(page.context).page as other:
        other.goto("/#/keys")
        button(other, "Log out").click()
        other.get_by_role("dialog").get_by_text("another tab").wait_for()
        confirm(other, "Discard and log out")
        page.get_by_label("Password").wait_for()
    open_as(page, "root", "keys")
    button(page, "Log out").click()
    page.get_by_label("Password").wait_for()
