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
