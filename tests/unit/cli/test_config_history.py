"""The commands `config history`, `diff` and `rollback`. See also `test_rollback.py`."""

import json

import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator.settings.core import Limits
from coordinator.state.commands import TrimArchive
from coordinator_client import InvalidArgument, Put, connect
from tests.unit.cli.conftest import Coordctl
from tests.unit.cli.live import Live
from tests.unit.client.stage import StageThread
from tests.unit.state.workload import bundle

DOCUMENT = "/config/orders/prod.yaml"


@pytest.mark.parametrize(
    "options",
    [
        ("--key", DOCUMENT),
        ("--key", ""),
        (f"--key={DOCUMENT}",),
        ("--key", DOCUMENT, "--cert", "client.pem", "--key", "client.key"),
        ("--cert", "client.pem", "--key=client.key", "--key", "prod.yaml"),
        ("--document", "prod.yaml"),
    ],
)
def test_rollback_refuses_an_unclear_document(coordctl: Coordctl, options) -> None:
    done = coordctl.run("config", "rollback", "orders", "5", *options, code=2)
    assert "--document" in done.stderr
    assert coordctl.client.calls == []


@pytest.fixture
def stage():
    with StageThread(Limits(range_reply_size_bytes_max=2000)) as stage:
        yield stage


@pytest.fixture
def client(stage):
    with connect(stage.addresses) as client:
        yield client


@pytest.fixture
def config(stage):
    """Runs a command of `coordctl config` against the nodes."""

    def run(*arguments, code=0):
        line = ["--endpoints", stage.addresses, "-o", "json", "config", *map(str, arguments)]
        done = CliRunner(catch_exceptions=False).invoke(root, line)
        assert done.exit_code == code, done.output
        return done.stderr if code else json.loads(done.stdout)

    return run


def compact(client):
    client.compact(client.put("/busy", "").revision)


def documents(client):
    return {kv.name: kv.text for kv in client.range_all("/config/", prefix=True)}


@pytest.mark.ci
def test_history_diff_and_rollback_work_after_compaction(client, config) -> None:
    # The documents are too large for one reply.
    good = {f"/config/orders/{profile}.yaml": "a: 1".ljust(900) for profile in "abcd"}
    first = client.txn().then(*(Put(*each) for each in good.items())).commit().revision
    client.delete("/config/orders/a.yaml")
    client.put("/config/orders/d.yaml", "a: 2")
    client.put(DOCUMENT, "b: 1")
    compact(client)

    changes = config("history", "orders")["changes"]
    assert [change["revision"] for change in changes] == list(range(first + 3, first - 1, -1))
    assert [event["key"] for event in changes[-1]["events"]] == list(good)
    (deleted,) = changes[2]["events"]
    assert (deleted["type"], deleted["cause"]) == ("delete", "deleted") and deleted["time"]
    assert len(client.history("/config/orders/", prefix=True, limit=4)) == 7

    assert len(config("diff", "orders", first)["differences"]) == 3
    assert config("diff", "orders", first, "--document", DOCUMENT)["differences"] == [
        {"key": DOCUMENT, "after": "b: 1"}
    ]
    one = "/config/orders/a.yaml"
    assert config("rollback", "orders", first, "--document", one)["keys"] == [one]
    assert documents(client)["/config/orders/d.yaml"] == "a: 2"
    config("rollback", "orders", first)
    assert documents(client) == good


@pytest.mark.ci
def test_a_rollback_restores_more_documents_than_a_transaction_takes(client, config) -> None:
    puts = [Put(f"/config/orders/default/value{number}", "1") for number in range(200)]
    first = client.txn().then(*puts).commit(bulk=True).revision
    client.delete("/config/orders/", prefix=True)
    compact(client)
    config("rollback", "orders", first)
    assert len(documents(client)) == 200


@pytest.mark.ci
def test_a_version_that_is_not_kept_is_never_guessed(stage, client, config) -> None:
    other = "/config/orders/default.yaml"
    client.put(other, "a: 1")
    first = client.put(DOCUMENT, "b: 1").revision
    client.put(other, "a: 2")
    client.put(DOCUMENT, "b: 0")
    client.put(DOCUMENT, "b: 2")
    compact(client)

    async def trim():
        stage.stage.bus.append(bundle([TrimArchive(((DOCUMENT.encode(), first),))]))
        await stage.stage.bus.settle()

    stage.run(trim)
    for command in ("diff", "rollback"):
        said = config(command, "orders", first, code=1)
        assert f"{DOCUMENT} at revision {first} is no longer kept" in said
    assert documents(client) == {other: "a: 2", DOCUMENT: "b: 2"}
    assert config("rollback", "orders", first, "--document", other)["keys"] == [other]


@pytest.mark.ci
def test_only_documents_and_flags_have_a_history_by_prefix(client) -> None:
    client.put("/flags/a", "1")
    client.put("/flags/a", "2")
    compact(client)
    assert [each.kv.text for each in client.history("/flags/", prefix=True)] == ["2", "1"]
    for prefix in ("/", "/config", "/other/"):
        with pytest.raises(InvalidArgument, match="must begin with"):
            client.history(prefix, prefix=True)


@pytest.mark.ci
def test_the_end_of_a_rollout_shows_a_later_change_that_it_would_undo(live: Live, tmp_path) -> None:
    key, file = "/config/till/default.yaml", tmp_path / "till.yaml"
    finish = ("config", "rollout", "till", "--percent", "100%")
    for decision, password in ("--overwrite", "old"), (file, "new"):
        live.client.put(key, "workers: 4\npassword: old\n")
        file.write_text("workers: 8\npassword: old\n")
        live.run("config", "rollout", "till", file, "--percent", 10)
        live.client.put(key, "workers: 4\npassword: new\n")
        said = live.run(*finish, code=1).stderr
        assert "-password: ••••••••\n+" in said and "--overwrite" in said
        assert live.client.get(key).text == "workers: 4\npassword: new\n"
        file.write_text("workers: 8\npassword: new\n")
        live.run(*finish, decision)
        assert live.values("/config/till/") == {key: f"workers: 8\npassword: {password}\n".encode()}
