"""When a user edits a key with coordctl, the key stays attached to its session, or coordctl reports otherwise."""

import json

import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator_client import connect

DOCUMENT, FLAG = "/config/app/default.yaml", "/flags/on"
DEFINITION = json.dumps({"variants": {"on": True, "off": False}, "defaultVariant": "on"})


@pytest.fixture
def client(shared_cluster):
    with connect(shared_cluster.endpoints, timeout_s=60) as client:
        yield client


@pytest.fixture
def coordctl(shared_cluster):
    def run(*arguments: str, stdin: str = "") -> str:
        endpoints = ",".join(node.client for node in shared_cluster.nodes)
        words = ["--endpoints", endpoints, "--timeout", "60", *arguments]
        done = CliRunner().invoke(root, words, input=stdin)
        assert done.exit_code == 0, done.output
        return done.stderr

    return run


@pytest.mark.ci
def test_commands_keep_the_session(client, coordctl, tmp_path):
    (file := tmp_path / "app.yaml").write_text("a: 2")
    with client.session(ttl_s=600) as session:
        client.put(FLAG, DEFINITION, session=session)
        first = client.put(DOCUMENT, "a: 1", session=session).revision
        coordctl("flag", "export", str(flags := tmp_path / "flags.json"))
        for key, *command in (
            (DOCUMENT, "put", DOCUMENT, "a: 3"),
            (DOCUMENT, "config", "put", "app", str(file)),
            (DOCUMENT, "config", "rollback", "app", str(first)),
            (DOCUMENT, "config", "rollout", "app", str(file), "--percent", "100"),
            (FLAG, "flag", "disable", "on"),
            (FLAG, "flag", "put", "on", DEFINITION),
            (FLAG, "flag", "import", str(flags)),
        ):
            version = client.get(key).version
            coordctl(*command)
            assert (client.get(key).version, client.get(key).session) == (version + 1, session.id)
    assert client.get(DOCUMENT) is client.get(FLAG) is None


def test_leaving_a_session_is_asked_for_or_reported(client, coordctl):
    def puts(*keys, **more):
        return [{"put": {"key": key, **more}} for key in keys]

    with client.session(ttl_s=600) as session:
        for key in "abcd":
            client.put(key, session=session)
        assert coordctl("put", "a", "1", "--session", "0") == ""
        success = [{"txn": {"success": puts("b")}}, *puts("c", session=0)]
        warnings = coordctl("txn", stdin=json.dumps({"success": success, "failure": puts("d")}))
        (warning,) = warnings.splitlines()
        assert f"b belonged to session {session.id}" in warning
        assert [client.get(key).session for key in "abcd"] == [0, 0, 0, session.id]
