"""The dashboard's editor overwrites no concurrent change, and preserves the bytes that the user did not edit.

The functions behind the editor, such as merging, are also tested with random input.
"""

import pytest

from coordinator_client import connect
from tests.dashboard.actions import edit, run, save

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]

PLAN = "monday: tests\ntuesday: release\nwednesday: rest\nthursday: talk\n"


@pytest.fixture(scope="module")
def client(nodes):
    with connect(nodes.endpoints, timeout_s=60) as client:
        yield client


def lines(page, kind):
    return [each.inner_text() for each in page.locator(f".{kind} .text").all()]


def test_saving_shows_the_changed_lines_first(page, client):
    before = client.put("/plan/a", PLAN).revision
    edit(page, "/plan/a", PLAN.replace("talk", "talk in Berlin"))
    page.get_by_text("Save these changes?").wait_for()
    assert (lines(page, "removed"), lines(page, "added")) == (
        ["thursday: talk"],
        ["thursday: talk in Berlin"],
    )
    assert client.get("/plan/a").mod_revision == before
    save(page)
    page.get_by_text("Saved as revision").wait_for()
    assert client.get("/plan/a").text == PLAN.replace("talk", "talk in Berlin")


def test_saving_keeps_the_session(page, client):
    with client.session(ttl_s=600) as session:
        client.put("/plan/owned", "a", session=session)
        edit(page, "/plan/owned", "b")
        save(page)
        page.get_by_text("Saved as revision").wait_for()
        assert client.get("/plan/owned").session == session.id


def test_conflict_shows_both_versions_and_overwrites_nothing(page, client):
    client.put("/plan/b", PLAN)
    edit(page, "/plan/b", PLAN.replace("talk", "talk in Berlin"))
    theirs = PLAN.replace("tests", "more tests")
    client.put("/plan/b", theirs)
    save(page)
    page.get_by_text("This key has changed while you edited it").wait_for()
    assert lines(page, "added") == ["monday: more tests", "thursday: talk in Berlin"]
    assert client.get("/plan/b").text == theirs
    page.get_by_role("button", name="Combine both").click()
    page.get_by_text("Save these changes?").wait_for()
    assert lines(page, "added") == ["thursday: talk in Berlin"]
    save(page)
    page.get_by_text("Saved as revision").wait_for()
    assert client.get("/plan/b").text == theirs.replace("talk", "talk in Berlin")


def test_conflict_in_the_same_line(page, client):
    client.put("/plan/c", "blue")
    edit(page, "/plan/c", "green")
    client.delete("/plan/c")
    client.put("/plan/c", "red")
    save(page)
    page.get_by_text("This key has changed while you edited it").wait_for()
    assert not page.get_by_role("button", name="Combine both").count()
    page.get_by_role("button", name="Discard mine").click()
    page.locator(".value").get_by_text("red").wait_for()
    assert client.get("/plan/c").text == "red"


@pytest.mark.parametrize(
    ("value", "text", "expected"),
    [
        (b"one\r\ntwo\r\n", "one\nthree\n", b"one\r\nthree\r\n"),
        (b"\xef\xbb\xbfwith a mark", "\ufeffstill with it", b"\xef\xbb\xbfstill with it"),
        (b"\xff\x00", "ff 00 0a", b"\xff\x00\n"),
        (b"mixed\r\n\n", "6d 0d 0a 0a", b"m\r\n\n"),
        (b"", "\U0001f642", "\U0001f642".encode()),
    ],
)
def test_each_byte_stays(page, client, value, text, expected):
    client.put("/plan/bytes", value)
    edit(page, "/plan/bytes", text)
    save(page)
    page.get_by_text("Saved as revision").wait_for()
    assert client.get("/plan/bytes").value == expected


def test_values_are_text(page, client):
    client.put(
        "/plan/markup", "<img src=x onerror=alert(1)><script>alert(2)</script>\x1b[31m\u202egnp"
    )
    page.goto("/#/keys?key=/plan/markup")
    value = page.locator(".value")
    value.get_by_text("<script>alert(2)</script>").wait_for()
    assert value.locator(".hidden-character").all_inner_texts() == ["ESC", "RLO"]
    assert not value.locator("img, script").count()


def test_older_revision_is_restored_with_one_click(page, client):
    old = client.put("/plan/d", "old").revision
    client.put("/plan/d", "new")
    page.goto("/#/keys?key=/plan/d&show=history")
    page.get_by_role("button", name=f"Restore revision {old}").click()
    page.get_by_text("is restored").wait_for()
    assert client.get("/plan/d").text == "old"
    assert len(client.history("/plan/d")) == 3


def test_deleted_key_is_restored(page, client):
    old = client.put("/plan/e", "precious").revision
    client.delete("/plan/e")
    page.goto("/#/keys?key=/plan/e&show=history")
    page.get_by_text("This key does not exist.").wait_for()
    page.get_by_role("button", name=f"Restore revision {old}").click()
    page.get_by_text("is restored").wait_for()
    assert client.get("/plan/e").text == "precious"


def test_new_key(page, client):
    page.goto("/#/keys?folder=/plan/")
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Name").fill("/plan/new")
    page.get_by_role("button", name="Continue").click()
    page.get_by_role("textbox", name="Value").fill("fresh")
    page.get_by_role("button", name="Review changes").click()
    save(page)
    page.get_by_text("Saved as revision").wait_for()
    assert client.get("/plan/new").text == "fresh"
    page.get_by_role("treeitem", name="new").wait_for()


def test_draft_survives_a_look_at_other_keys(page, client):
    client.put("/plan/f", "one")
    edit(page, "/plan/f", "two")
    page.get_by_role("link", name="Services").click()
    page.get_by_role("heading", name="Services", exact=True).wait_for()
    page.go_back()
    page.get_by_text("Save these changes?").wait_for()
    assert lines(page, "added") == ["two"]
    page.get_by_role("button", name="Back to editing").click()
    page.get_by_role("button", name="Cancel").click()
    page.locator(".value").get_by_text("one").wait_for()


def test_subtree_is_copied_renamed_and_deleted(page, client):
    for name, value in ((b"/tree/a", b"1"), (b"/tree/sub/\xff", b"\0"), (b"/tree//", b"")):
        client.put(name, value)

    def found(prefix):
        return {
            kv.key.removeprefix(prefix): kv.value for kv in client.range(prefix, prefix=True).kvs
        }

    whole = found(b"/tree/")
    page.goto("/#/keys?folder=/tree/")
    page.get_by_role("button", name="Copy").click()
    page.get_by_label("New name").fill("/copied/")
    page.get_by_role("dialog").get_by_role("button", name="Copy").click()
    page.get_by_text("3 keys copied").wait_for()
    assert found(b"/copied/") == whole
    page.get_by_role("heading", name="/copied/").wait_for()
    page.get_by_role("button", name="Rename").click()
    page.get_by_label("New name").fill("/renamed/")
    page.get_by_role("dialog").get_by_role("button", name="Rename").click()
    page.get_by_text("3 keys renamed").wait_for()
    assert found(b"/renamed/") == whole and not found(b"/copied/")
    page.get_by_role("heading", name="/renamed/").wait_for()
    page.get_by_role("button", name="Delete all").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete all").click()
    page.get_by_text("The keys are deleted").wait_for()
    assert not found(b"/renamed/")


def test_export_and_import(page, client, tmp_path):
    for name, value in ((b"/data/a", b"=1+1"), (b"/data/\xff", b"\xff\0"), (b"/data/empty", b"")):
        client.put(name, value)
    before = {kv.key: kv.value for kv in client.range("/data/", prefix=True).kvs}
    page.goto("/#/keys?folder=/data/")
    page.get_by_role("button", name="Export").click()
    with page.expect_download() as download:
        page.get_by_role("button", name="JSON lines").click()
    file = tmp_path / download.value.suggested_filename
    download.value.save_as(file)
    client.delete("/data/a")
    client.put("/data/later", "x")
    page.get_by_role("button", name="Import").click()
    page.get_by_label("File with JSON lines").set_input_files(file)
    page.get_by_label("Delete keys that are not in the file").check()
    page.get_by_role("dialog").get_by_role("button", name="Import").click()
    page.get_by_text("3 keys imported, 1 deleted").wait_for()
    assert {kv.key: kv.value for kv in client.range("/data/", prefix=True).kvs} == before


def test_differences_lead_from_one_text_to_the_other(page):
    assert not run(
        page,
        "diff.js",
        """
        for (let round = 0; round < 2000; round++) {
            const [old, now] = [1, 2].map(() => list(12, () => "abcd"[random(4)]).join("\\n"));
            const lines = it.diff(old, now);
            const without = (kind) =>
                lines.filter((line) => line.kind !== kind).map((line) => line.text).join("\\n");
            if (without("added") !== old || without("removed") !== now) wrong.push([old, now]);
        }
        """,
    )


def test_merge_has_both_changes_or_none(page):
    assert not run(
        page,
        "diff.js",
        """
        for (let round = 0; round < 2000; round++) {
            const base = Array.from({length: 8}, (_, line) => `line ${line}`);
            const change = (name) => {
                const text = [...base];
                const at = random(8);
                text.splice(at, random(2), ...list(3, () => `${name} ${random(9)}`));
                return text;
            };
            const [one, other] = [change("one"), change("other")];
            const merged = it.merge(...[base, one, other].map((lines) => lines.join("\\n")));
            if (merged === null) continue;
            const has = (text) => text.filter((line) => !base.includes(line));
            const lost = base.filter((line) => one.includes(line) && other.includes(line));
            const expected = [...has(one), ...has(other), ...lost].sort().join();
            if (merged.split("\\n").sort().join() !== expected) wrong.push([one, other, merged]);
        }
        """,
    )


def test_formatted_json_keeps_its_tokens(page):
    assert not run(
        page,
        "json.js",
        """
        const value = (depth) => [
            () => "12345678901234567890.10", () => "-1e+9", () => '"a\\\\"{b:,"', () => "null", () => "true",
            () => `[${list(3, () => value(depth - 1)).join(",")}]`,
            () => `{${list(3, () => `"k":${value(depth - 1)}`).join(" , ")}}`,
        ][random(depth ? 7 : 5)]();
        for (let round = 0; round < 500; round++) {
            const text = value(4);
            const formatted = it.format(text);
            const plain = (json) => json.replace(/\\s+/g, "");
            if (plain(formatted) !== plain(text) || it.format(formatted) !== formatted) wrong.push(text);
        }
        """,
    )


def test_keys_survive_urls_and_documents(page):
    assert not run(
        page,
        "keys.js",
        """
        for (let round = 0; round < 2000; round++) {
            const key = list(8, () => String.fromCharCode([random(256), 37, 47, 0xc3, 0xa4][random(5)])).join("");
            const url = it.keyToUrl(key);
            if (it.keyFromUrl(url) !== key || it.keyIn(it.keyFields(key)) !== key) wrong.push(url);
        }
        if (it.textOfKey(it.keyFromUrl("/ä%20b")) !== "/ä b") wrong.push("typed");
        """,
    )
