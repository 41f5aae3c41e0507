"""A dry run works for a user who may not write, says so, and claims nothing about what that user can't see."""

import json

import pytest

KEY = "/config/shop/default.yml"


@pytest.mark.parametrize("access", ["read", "read-write"])
def test_a_dry_run_names_the_settings_that_the_user_may_not_write(live, tmp_path, access):
    first = live.client.put(KEY, "pool: 1").revision
    live.client.put(KEY, "pool: 2")
    (tmp_path / "shop.yml").write_text("pool: 3")
    ann = live.add_ann(config=access)
    for words in (("push", tmp_path, "--overwrite"), ("rollback", "shop", first)):
        done = live.run(*ann, "config", *words, "--dry-run")
        assert f"{KEY}: pool" in done.stdout
        assert (f"you may not write {KEY}" in done.stderr) == (access == "read")


@pytest.mark.parametrize("access", [None, "read", "write", "read-write"])
def test_a_dry_run_of_an_import_knows_only_readable_flags(live, access):
    live.run("flag", "put", "old")
    flag = {"variants": {"on": True, "off": False}, "defaultVariant": "on"}
    file = json.dumps({"flags": {"old": flag, "new": flag}})
    ann = live.add_ann(**({"flags": access} if access else {}))
    done = live.run(*ann, "-o", "json", "flag", "import", "-", "--dry-run", input=file)
    changes = json.loads(done.stdout)["changes"]
    if "read" in (access or ""):
        assert [each["change"] for each in changes] == ["replace", "create"]
    else:
        assert {each[field] for each in changes for field in ("change", "gets")} == {"unknown"}
    denied = "you may not write /flags/new, /flags/old" in done.stderr
    assert denied == ("write" not in (access or ""))
