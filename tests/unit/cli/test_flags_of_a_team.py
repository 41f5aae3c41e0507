"""A user who may read only some flags gets exactly those flags, in `coordctl` and in a program."""

import pytest

from coordinator_client import connect

pytestmark = pytest.mark.ci


@pytest.mark.parametrize("purpose", ["--flags", "--app"])
def test_lists_and_programs_have_only_the_teams_flags(live, purpose):
    for name in ("shop", "shop.sale", "shopping", "other"):
        live.run("flag", "put", name)
    ann = live.add_ann()
    live.run("--user", "root:x", "role", "grant", "team", purpose, "shop")
    listed = live.run(*ann, "flag", "list").stdout.splitlines()[1:]
    assert [row.split()[0] for row in listed] == ["shop", "shop.sale"]
    with connect(live.stage.addresses, user="ann", password="x") as client, client.flags() as flags:
        flags.wait_for_revision(client.switch_flag("shop.sale", on=True).revision, 30)
        assert flags.get("shop.sale", False)
        assert "shop" in flags and "shopping" not in flags and "other" not in flags


def test_a_deployment_needs_no_right_to_read(live, tmp_path):
    ann, file = live.add_ann(flags="write"), tmp_path / "flags.json"
    file.write_text('{"flags": {"a": {"variants": {"x": 2}}}}')
    live.run(*ann, "flag", "put", "a", '{"variants": {"x": 1}}')
    live.run(*ann, "flag", "import", str(file))
    with connect(live.stage.addresses, user="ann", password="x") as client:
        client.put_flag("a", {"variants": {"x": 3}})
    with connect(live.stage.addresses, user="root", password="x") as client:
        assert client.get("/flags/a").version == 3
