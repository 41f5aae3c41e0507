"""A mask still shows a change, and never becomes data. `cluster/test_secrets_in_commands.py` tries all commands."""

import json

import pytest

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


@pytest.mark.parametrize(
    "words",
    [
        ("put", "/x/password", MASK),
        ("put", "/x/db", f'{{"token": "{MASK}"}}'),
        ("put", "/config/shop/default/id", MASK),
        ("put", "/config/shop/default.yaml", f"pem: |\n  {MASK}\n  {MASK}\n"),
        ("put", "/config/shop/default.json", json.dumps({"id": MASK})),
        ("config", "set", "shop", f"url=postgres://u:{MASK}@h/db"),
        ("config", "set", "shop", "p={cipher}…WfKLx/A="),
    ],
)
def test_a_mask_is_not_stored(live, words):
    assert "--show-secrets" in live.run(*words, code=2).stderr
    assert not live.values("/")


def test_other_bullets_and_stored_masks_stand_in_no_way(live):
    live.run("put", "/page", f'<input type="password" placeholder="{MASK}">')
    live.client.put("/config/shop/default.yaml", f"password: {MASK}\n")
    texts = f"card={MASK} 4242", f"login.password-placeholder={MASK}", f"line={MASK}•", "token=a•b"
    live.run("config", "set", "shop", *texts)


@pytest.mark.parametrize("words", [("get", "--prefix"), ("watch", "--snapshot", "--count", "1")])
def test_a_pipe_gets_the_values_that_it_asks_for(live, monkeypatch, words):
    live.client.put("/password", "hunter2")
    assert "hunter2" in live.run(*words, "/password").stdout
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda self: True)
    assert MASK in live.run(*words, "/password").stdout


def test_a_value_beside_the_name_of_a_secret_is_masked(live):
    document = "env: [{name: DB_PASSWORD, value: hunter2}, {name: COLOR, value: blue}]"
    live.client.put("/config/shop/default.yaml", document)
    said = live.run("config", "show", "shop").stdout
    said += live.run("config", "set", "shop", "env[0].value=hunter3").stdout
    assert "hunter" not in said and "blue" in said


def test_a_flag_may_have_bullets_that_are_no_mask(live):
    definition = '{"variants": {"on": "Card •••••••• 4242"}, "defaultVariant": "on"}'
    live.run("flag", "put", "card", definition)
    assert "4242" in live.run("flag", "show", "card").stdout
