"""A mask still shows a change, and never becomes data. `cluster/test_secrets_in_commands.py` tries all commands."""

from coordinator_common.masking import MASK


def test_a_masked_flag_is_not_stored(live):
    definition = '{"variants": {"on": {"token": "hunter2"}}, "defaultVariant": "on"}'
    live.run("flag", "put", "mail", definition)
    refused = live.run("flag", "put", "mail", live.run("flag", "show", "mail").stdout, code=2)
    assert "--show-secrets" in refused.stderr
    live.run("flag", "put", "mail", live.run("flag", "show", "mail", "--show-secrets").stdout)
    assert b"hunter2" in live.client.get("/flags/mail").value


def test_a_changed_secret_differs_from_an_unchanged_one(live, tmp_path):
    live.client.put("/config/shop/default.yaml", "password: a\ntoken: b\npool: 1\n")
    said = live.run("config", "set", "shop", "password=c", "token=b").stdout
    assert f"password: {MASK} -> {MASK} (changed)\n" in said and said.count("(changed)") == 1
    (tmp_path / "shop.yaml").write_text("password: d\ntoken: b\npool: 2\n")
    pushed = live.run("config", "push", tmp_path, "--dry-run", "--overwrite").stdout
    assert pushed.startswith("/config/shop/default.yaml: password, pool\nCHANGE")
