"""A mask still shows a change, and never becomes data. `cluster/test_secrets_in_commands.py` tries all commands."""

import json

import pytest

from coordinator_common.configuration.schemas.checks import Unfit, check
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


PEM = "-----BEGIN PRIVATE KEY-----\nMIIEvQhunter9w0BAQEFAASC\nhunter+a/b\n{}\n-----END PRIVATE KEY-----"


@pytest.mark.parametrize(
    ("format", "slip", "hidden"),
    [
        ("yml", "db: {password:hunter3secret}", 1),
        ("yml", "db: {password=hunter3secret: 1}", 1),
        ("yml", "db: {hunter}", 1),
        ("yml", "tokens: {ghp_hunterhunterhunter: ann}", 1),
        ("properties", "password=\nhunter", 2),
        ("properties", "MIIEvQhunter9w0BAQEFAASC MIIEvQ", 1),
        *(("properties", PEM.format(f"hunter{end}"), 5) for end in ("", "=", "==")),
    ],
)
def test_a_secret_that_became_a_name_is_only_counted(live, tmp_path, format, slip, hidden):
    key, pool = f"/config/shop/default.{format}", "pool: {}\n".format
    first = live.client.put(key, pool(1)).revision
    (tmp_path / f"shop.{format}").write_text(pool(2) + slip)
    for words in (
        ("push", tmp_path, "--overwrite"),
        ("rollback", "shop", first, "--dry-run"),
    ):
        done = live.run("config", *words)
        assert "hunter" not in done.output
        assert f"{key}: pool, {hidden} not shown\n" in done.stdout
    names = live.json("config", "rollback", "shop", first)["properties"]
    assert names == {key: ["pool", *[MASK] * hidden]}


def test_a_warning_names_no_secret(live, tmp_path):
    for format in ("yml", "properties"):
        (tmp_path / f"shop.{format}").write_text(f"MIIEvQhunter9w0BAQEFAASC: {format}\n{format}: 1")
    done = live.run("config", "push", tmp_path)
    assert "hides 1 not shown" in done.stderr and "hunter" not in done.output


def test_usual_names_are_shown(live, tmp_path):
    names = ["DB_URL", "a.oauth2ResourceServer", "größe", "hosts[0].max-size", "routes[/api/**]"]
    live.client.put("/config/shop/default.properties", "emptied=1")
    text = "".join(f"{name}=0\n" for name in names)
    (tmp_path / "shop.properties").write_text(text + "emptied=")
    pushed = live.run("config", "push", tmp_path, "--overwrite").stdout
    assert f": {', '.join(sorted([*names, 'emptied']))}\n" in pushed


@pytest.mark.parametrize("others", [False, {"type": "string"}])
def test_a_schema_refuses_a_secret_that_became_a_name_without_it(others):
    schema = json.dumps({"additionalProperties": others, "properties": {"pool": {}}}).encode()
    for text, named in ((b"{password:hunter3secret}", MASK), (b"{typo: 1}", "typo")):
        with pytest.raises(Unfit, match=named) as refused:
            check(b"/config/shop/default.yml", text, schema)
        assert "hunter" not in str(refused.value)
