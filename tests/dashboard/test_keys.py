"""The view Keys does what its dialogs say, and its lists say where they end."""

import json
import re
from itertools import batched

import pytest

from coordinator_client import Put
from tests.dashboard.actions import confirm, edit, run, save
from tests.dashboard.checks import check_view, notice
from tests.dashboard.conftest import visit
from tests.dashboard.logins import nodes as nodes
from tests.dashboard.logins import open_as
from tests.dashboard.logins import root as root

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]

PROMISE = "you can restore"
PHONE = {"width": 390, "height": 800}


@pytest.fixture
def page(page, root):
    open_as(page, "root", "keys")
    return page


def stored(root, prefix):
    return {kv.key: kv.value for kv in root.range_all(prefix, prefix=True)}


def store(root, values):
    for batch in batched(values.items(), 2000, strict=False):
        root.txn().then(*(Put(key, value) for key, value in batch)).commit(bulk=True)


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def dialog_text(page, name):
    click(page, name)
    return page.get_by_role("dialog").inner_text()


def export(page, folder, format="JSON lines"):
    click(page, "Export")
    with page.expect_download() as download:
        page.get_by_role("button", name=format).click()
    download.value.save_as(file := folder / download.value.suggested_filename)
    return file


def import_file(page, file):
    click(page, "Import")
    page.get_by_label("File with").set_input_files(file)
    confirm(page, "Import")


def delete_all(page):
    with notice(page, "The keys are deleted"):
        confirm(page, "Delete all")


@pytest.mark.parametrize(
    ("name", "format"), [("many", "JSON lines"), ("large", "JSON lines"), ("large", "CSV")]
)
def test_what_is_deleted_on_the_promise_of_an_export_comes_back(page, root, tmp_path, name, format):
    prefix = f"/{name}/"
    if name == "many":
        store(root, {f"{prefix}{number:05}": "v" for number in range(10_001)})
    else:
        # JSON takes six bytes for each NUL, so the line of that key alone is too large for a request.
        for number, value in enumerate((b"\0", b"\xff", b'"', b'a,"\n', "ä\r\n".encode())):
            root.put(f"{prefix}{number}", value * (1_000_000 // len(value)))
    root.put(f"{prefix}ttl", "ends", ttl_s=600)
    before = stored(root, prefix)
    page.goto(f"/#/keys?folder={prefix}")
    file = export(page, tmp_path, format)
    assert PROMISE in dialog_text(page, "Delete all")
    delete_all(page)
    assert not stored(root, prefix)
    with notice(page, f"{len(before):,} keys imported"):
        import_file(page, file)
    assert stored(root, prefix) == before
    assert root.get(f"{prefix}ttl").session


@pytest.mark.parametrize(
    ("end", "message"),
    [
        ([{"key": "/other", "value": ""}, {"total": 5}], "line 5"),
        ([{"key": "/damaged/0", "value": ""}, {"total": 5}], "twice"),
        ([{"total": 5}], "5 keys"),
        ([], "coordctl import"),
    ],
)
def test_a_large_file_with_a_fault_changes_nothing(page, root, tmp_path, end, message):
    lines = [{"key": f"/damaged/{number}", "value": "x" * 900_000} for number in range(4)]
    (file := tmp_path / "keys.jsonl").write_text("\n".join(map(json.dumps, lines + end)))
    page.goto("/#/keys?folder=/damaged/")
    with notice(page, message):
        import_file(page, file)
    assert not stored(root, "/damaged/")


@pytest.fixture
def timed_page(browser, nodes, root):
    """A page whose clock the test can advance."""
    with visit(browser, nodes.nodes[0].client) as page:
        page.clock.install()
        open_as(page, "root", "keys")
        yield page


@pytest.mark.parametrize("lost", ["request", "reply"])
def test_an_interrupted_import_says_how_far_it_got_and_can_be_finished(
    timed_page, root, tmp_path, lost
):
    page, prefix = timed_page, f"/interrupted/{lost}/"
    for number in range(4):
        root.put(f"{prefix}{number}", "x" * 900_000, ttl_s=None if number else 600)
    before, shown = stored(root, prefix), []
    page.goto(f"/#/keys?folder={prefix}")
    file = export(page, tmp_path)
    root.delete(prefix, prefix=True)

    def interrupt(route):
        if len(stored(root, prefix)) < 2:
            return route.continue_()
        shown.append(page.locator("#notices").inner_text())
        if lost == "reply":
            route.fetch()
        return route.abort("connectionreset")

    page.route(re.compile("/api/v1/import"), interrupt)
    import_file(page, file)
    stopped = page.get_by_text("stopped after at least 2 of 4 keys. Import the file again")
    stopped.wait_for()
    page.unroute_all()
    page.clock.fast_forward(60_000)
    assert stopped.is_visible()
    assert "Written: 2 of 4 keys" in shown[0]
    assert len(stored(root, prefix)) == 2 + (lost == "reply")
    with notice(page, "4 keys imported"):
        import_file(page, file)
    assert stored(root, prefix) == before
    assert root.get(f"{prefix}0").session and not stopped.count()


def test_log_out_asks_while_an_import_runs(page, root, tmp_path):
    lines = [{"key": f"/running/{number}", "value": "x" * 900_000} for number in range(4)]
    (file := tmp_path / "keys.jsonl").write_text("\n".join(map(json.dumps, [*lines, {"total": 4}])))
    page.goto("/#/keys?folder=/running/")
    held = []
    page.route(re.compile("/import.*dry_run"), lambda route: held.append(route), times=1)
    import_file(page, file)
    page.get_by_text("Checked: 0 of 4 keys").wait_for()
    click(page, "Log out")
    page.get_by_role("dialog").get_by_text("the rest of the import of keys.jsonl").wait_for()
    confirm(page, "Cancel")
    with notice(page, "4 keys imported"):
        held.pop().continue_()
    click(page, "Log out")
    page.get_by_label("Password").wait_for()


def test_rename_says_that_schemas_stay(page, root):
    root.put("/config/moved/default.yaml", "a: 1")
    page.goto("/#/keys?folder=/config/moved/")
    assert "/system/schemas/config/moved/" in dialog_text(page, "Rename")


def test_folders_keep_their_acls_in_an_import_in_parts(page, root, tmp_path):
    details = {"znode": {"acl": [{"perms": 31, "scheme": "ip", "id": "127.0.0.1"}]}}
    folders = [{"folder": f"/zk/parts/{number}/", "details": details} for number in range(4)]
    lines = [
        line
        for folder in folders
        for line in (folder, {"key": f"{folder['folder']}a", "value": "x" * 900_000})
    ]
    text = "".join(f"{json.dumps(line)}\r\n" for line in [*lines, {"total": 4}])
    (file := tmp_path / "saved.jsonl").write_text(text, encoding="utf-8-sig")
    page.goto("/#/keys?folder=/zk/parts/")
    with notice(page, "4 keys imported"):
        import_file(page, file)
    exported = map(json.loads, export(page, tmp_path).read_text().splitlines())
    acls = [line["details"]["znode"].get("acl") for line in exported if "folder" in line]
    assert acls.count(details["znode"]["acl"]) == len(folders)


def test_keys_that_an_export_leaves_out_get_no_promise(page, root, tmp_path):
    root.put("/mixed/plain", "1")
    with root.session(ttl_s=600) as session:
        root.put("/mixed/owned", "2", session=session)
        page.goto("/#/keys?folder=/mixed/")
        file = export(page, tmp_path)
        text = dialog_text(page, "Delete all")
        assert "holds only 1 of 2 keys" in text and PROMISE not in text
        delete_all(page)
        with notice(page, "1 key imported"):
            import_file(page, file)
        assert stored(root, "/mixed/") == {b"/mixed/plain": b"1"}


def test_keys_that_an_import_would_refuse_get_no_promise(page, root):
    store(root, {"/config/broken/default.yaml": "a: [", "/config/broken/prod.yaml": "a: 1"})
    page.goto("/#/keys?folder=/config/broken/")
    text = dialog_text(page, "Delete all")
    assert PROMISE not in text and "/config/broken/default.yaml" in text
    check_view(page, "no-promise")


def test_a_refused_import_says_that_nothing_was_imported(page, root, tmp_path):
    store(root, {"/config/refused/default.yaml": "a: [", "/config/refused/prod.yaml": "a: 1"})
    page.goto("/#/keys?folder=/config/refused/")
    file = export(page, tmp_path)
    root.delete("/config/refused/", prefix=True)
    with notice(page, "Nothing was imported: /config/refused/default.yaml"):
        import_file(page, file)
    assert not stored(root, "/config/refused/")


def test_withheld_secrets_are_named_and_return_for_a_writer(browser, nodes, page, root, tmp_path):
    check = {"kind": "http", "url": f"http://user:hunter2@{nodes.nodes[0].client}/livez"}
    key, value = "/services/mail/instances/a", json.dumps({"checks": {"web": check}}).encode()
    root.put(key, value)
    view = "keys?folder=/services/mail/instances/"
    with visit(browser, nodes.nodes[0].client) as reader:
        open_as(reader, "ann", view)
        assert "secrets of 1 key are withheld" in dialog_text(reader, "Export")
    page.goto(f"/#/{view}")
    file = export(page, tmp_path)
    assert PROMISE in dialog_text(page, "Delete all")
    delete_all(page)
    with notice(page, "1 key imported"):
        import_file(page, file)
    assert root.get(key).value == value
    root.delete(key)


@pytest.mark.parametrize("action", ["Rename", "Copy", "Delete"])
@pytest.mark.parametrize("end", ["", "/"])
def test_a_key_that_is_also_a_folder_offers_a_choice(page, root, action, end):
    for whole in (False, True):
        top = f"/both/{action}{len(end)}{whole}/"
        names = {f"a{end}", "a/x", "a/y", "a-other"}
        store(root, {top + name: name for name in names})
        page.goto(f"/#/keys?key={top}a{end}")
        page.get_by_role("heading", name=top).wait_for()
        assert "the 2 keys below" in dialog_text(page, action)
        page.get_by_label("the 2 keys below").set_checked(whole)
        if action != "Delete":
            page.get_by_label("New name").fill(f"{top}b{end}")
        if (action, end, whole) == ("Rename", "", True):
            check_view(page, "key-and-folder")
        confirm(page, action)
        if action != "Delete":
            page.get_by_role("heading", name=f"{top}b").wait_for()
        else:
            if whole:
                confirm(page, "Delete all")
            page.get_by_text("This key does not exist.").wait_for()
        taken = names - {"a-other"} if whole else {f"a{end}"}
        expected = {name: name for name in (names if action == "Copy" else names - taken)}
        expected |= {f"b{name[1:]}": name for name in taken if action != "Delete"}
        assert stored(root, top) == {(top + k).encode(): v.encode() for k, v in expected.items()}


def test_the_tree_has_a_key_that_is_written_while_its_folder_loads(page, root):
    store(root, {"/loading/old": ""})
    page.reload()
    held = []
    page.route(
        re.compile(r"/children\?path=(/|%2F)loading"),
        lambda route: held.append((route, route.fetch())),
    )
    page.get_by_role("treeitem", name="loading/").locator(".name").click()
    while not held:
        page.evaluate("() => new Promise(requestAnimationFrame)")
    store(root, {"/loading/fresh": ""})
    store(root, {"/loading-marker": ""})
    page.get_by_role("treeitem", name="loading-marker").wait_for()
    while held:
        route, response = held.pop()
        route.fulfill(response=response)
    page.get_by_role("treeitem", name="old").wait_for()
    page.unroute_all(behavior="ignoreErrors")
    page.get_by_role("treeitem", name="fresh").wait_for()


def test_a_key_that_is_also_a_folder_leads_to_the_folder(page, root):
    store(root, {"/also": "", "/also/below": ""})
    page.reload()
    page.get_by_role("treeitem", name="also/").locator(".name").click()
    page.get_by_role("treeitem", name="below").wait_for()
    page.get_by_role("link", name="Open the folder").click()
    page.get_by_role("button", name="Export").wait_for()
    assert page.url.endswith("folder=/also/")


@pytest.mark.parametrize(("count", "size"), [(10_001, 1), (5, 900_000)])
def test_a_folder_too_large_for_one_step_gets_no_promise(page, root, count, size):
    top = f"/huge{count}"
    for batch in batched(range(count), 2000 if size == 1 else 1, strict=False):
        store(root, {f"{top}/{number}": "x" * size for number in batch})
    root.put(top, "")
    for action, command in (("Rename", "coordctl mv"), ("Copy", "coordctl cp")):
        page.goto(f"/#/keys?folder={top}/")
        page.get_by_role("button", name="Export").wait_for()
        with notice(page, command):
            click(page, action)
        page.goto(f"/#/keys?key={top}")
        page.get_by_role("button", name="Edit").wait_for()
        assert command in dialog_text(page, action)
        assert not page.get_by_label("keys below").count()
        confirm(page, "Cancel")
    root.delete(top, prefix=True)


@pytest.mark.parametrize(
    ("folder", "meanings"),
    [("/services/ok/", ["deregistered"]), ("/system/mine/", ["webhooks"]), ("/servicesX/", [])],
)
def test_delete_all_says_what_the_keys_stand_for(page, root, folder, meanings):
    root.put(f"{folder}note", "")
    page.goto(f"/#/keys?folder={folder}")
    page.get_by_role("link", name="note").last.wait_for()
    text = dialog_text(page, "Delete all")
    assert [word for word in ("deregistered", "webhooks") if word in text] == meanings


def test_combining_never_repeats_a_name(page, root):
    root.put("/twice", '{"a": 1, "b": 2, "c": 3}')
    edit(page, "/twice", '{"port": 1, "a": 1, "b": 2, "c": 3}')
    root.put("/twice", '{"a": 1, "b": 2, "port": 2, "c": 3}')
    save(page)
    page.get_by_text("This key has changed while you edited it").wait_for()
    assert not page.get_by_role("button", name="Combine both").count()
    page.get_by_text("would have port twice").wait_for()
    click(page, "Discard mine")


def test_repeated_names_are_found_in_each_format(page):
    cases = [
        # The key, the text with @ and # where each side adds its line, the two lines, and the repeated name.
        ("k", '{\n@"a": 1,\n#"b": 2\n}', '"p": 1,', '"\\u0070": 2,', "p"),
        ("k", '[{\n@"a": 1}, {\n#"b": 2\n}]', '"p": 1,', '"p": 2,', None),
        ("k.yaml", "s:\n@  a: 1\n#  b: 2", "  p: 1", '  "p": 2', "p"),
        ("k.yaml", "s:\n@  a: 1\nt:\n#  b: 2", "  p: 1", "  p: 2", None),
        ("k.yaml", "@a: 1\n---\n#b: 2", "p: 1", "p: 2", None),
        ("k.yaml", "- a: 1\n@- a: 2\n#", "  p: 1", "  p: 2", None),
        ("k.yaml", "- a: 1\n@  b: 2\n#", "  p: 1", "  p: 2", "p"),
        ("k.yaml", "s:\n@- a: 1\n#", "- p: 1", "- p: 2", None),
        ("k.toml", "[s]\n@a = 1\n#", "p = 1", "p = 2", "p"),
        ("k.toml", "[s]\n@a = 1\n[t]\n#", "p = 1", "p = 2", None),
        ("k.toml", "[[s]]\n@a = 1\n[[s]]\n#", "p = 1", "p = 2", None),
        ("k.toml", "@[s]\na = 1\n#", "[t]", "[t]", "t"),
        ("k.properties", "@a=1\r\n#", "p.q 1", "  p.q=2", "p.q"),
        ("k.env", "@A=1\n#", "export P=1", "P=2", "P"),
        ("k", "@text\n#", "http://a", "http://b", None),
        ("k", "p=0\np=0\n@a=1\n#", "b=1", "c=2", None),
    ]
    texts = [
        (key, name, [text.replace("@", a).replace("#", b) for a, b in sides])
        for key, text, one, other, name in cases
        for sides in [((f"{one}\n", f"{other}\n"), (f"{one}\n", ""), ("", f"{other}\n"))]
    ]
    program = f"""for (const [key, name, texts] of {json.dumps(texts)})
        if (it.repeatedName(key, ...texts) !== name) wrong.push(texts[0]);"""
    assert not run(page, "repeated_names.js", program)


def changed_lines(version):
    version.locator(".added").first.wait_for()
    return version.locator(".removed .text, .added .text").all_inner_texts()


def test_history_has_older_versions_and_true_differences(page, root):
    for number in range(60):
        root.put("/long", f"v{number}")
    page.goto("/#/keys?key=/long&show=history")
    versions = page.locator(".history > li")
    versions.nth(49).locator(".unfold").click()
    assert changed_lines(versions.nth(49)) == ["v9", "v10"]
    click(page, "Show older versions")
    versions.nth(59).locator(".unfold").click()
    assert changed_lines(versions.nth(59)) == ["v0"]
    root.put("/long", "v60")
    versions.nth(60).wait_for()
    assert not page.get_by_role("button", name="Show older versions").count()


def test_history_says_that_older_versions_are_compacted(page, root):
    root.put("/short", "first")
    oldest = root.put("/short", "second").revision
    root.compact(root.put("/elsewhere", "").revision)
    root.put("/short", "third")
    page.goto("/#/keys?key=/short&show=history")
    page.get_by_text("Older versions are no longer kept").wait_for()
    version = page.locator(".history > li").nth(1)
    version.locator(".unfold").click()
    version.locator(".value").get_by_text("second").wait_for()
    with notice(page, "is restored"):
        click(page, f"Restore revision {oldest}")
    assert root.get("/short").text == "second"


def test_a_granted_folder_stays_in_the_tree(browser, nodes, root):
    root.put("/shop/only", "1")
    with visit(browser, nodes.nodes[0].client) as page:
        open_as(page, "ann", "keys?folder=/shop/")
        page.get_by_role("treeitem", name="only").wait_for()
        root.delete("/shop/only")
        page.get_by_role("treeitem", name="only").wait_for(state="detached")
        root.put("/shop/again", "2")
        page.get_by_role("treeitem", name="again").wait_for()


def test_a_file_becomes_a_value(page, root):
    content = bytes(range(256)) * 40
    page.goto("/#/keys?key=/logo")
    click(page, "Create")
    assert page.get_by_role("button", name="Upload a file").count()
    check_view(page, "upload")
    for buffer in (bytes(2_000_000), content):
        with page.expect_file_chooser() as chooser:
            click(page, "Upload a file …")
        chooser.value.set_files({"name": "logo.png", "mimeType": "image/png", "buffer": buffer})
        page.get_by_text("Create this key?" if buffer is content else "at most 1.5").wait_for()
    with notice(page, "Saved as revision"):
        save(page)
    assert root.get("/logo").value == content


@pytest.mark.parametrize("prefix", ["/team", None])
def test_a_phone_shows_the_way_to_all_keys(browser, nodes, root, prefix):
    user = f"phone{len(prefix or '')}"
    root.add_user(user, "top")
    root.add_role(user)
    root.grant_role(user, user)
    if prefix:
        root.grant_permission(user, "read-write", prefix, prefix=True)
    else:
        root.grant_permission(user, "read-write", "/t1", range_end="/t2x")
    root.put("/team/a", "1")
    with visit(browser, nodes.nodes[0].client, viewport=PHONE) as page:
        open_as(page, user, "keys")
        if prefix:
            page.get_by_role("treeitem", name="/team/").wait_for()
        link = page.get_by_role("link", name="All keys")
        link.wait_for()
        check_view(page, f"keys-{user}")
        link.click()
        page.get_by_role("button", name="New key").wait_for()
        page.get_by_role("link", name="Back to the tree").click()
        page.get_by_label("Search keys and values").wait_for()


def test_events_say_what_they_leave_out(page, root):
    root.compact(root.put("/elsewhere", "").revision)
    page.goto("/#/events?prefix=/flood/")
    root.put("/flood/first", "")
    page.get_by_text("/flood/first").wait_for()
    page.get_by_text("Changes before revision").wait_for()
    store(root, {f"/flood/{number}": "" for number in range(1001)})
    page.get_by_text("Only the last 1,000 changes are kept").wait_for()
    check_view(page, "events-end")
    page.get_by_label("Text or author").fill("nowhere")
    page.get_by_text("None of the 1,000 changes matches").wait_for()
