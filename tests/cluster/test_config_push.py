"""Tests pushing files of settings and flags to real nodes that enforce schemas and permissions."""

import json

import httpx
import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator_client import connect
from tests.cluster.secured import secured


@pytest.mark.ci
def test_schemas_and_a_team_with_few_rights(cluster, tmp_path):
    variables = {
        "COORDINATOR_ENDPOINTS": ",".join(cluster.endpoints),
        "COORDINATOR_TOKENS": str(tmp_path / "tokens"),
    }

    def run(*arguments, code=0, stdin=None):
        runner = CliRunner(env=variables, catch_exceptions=False)
        done = runner.invoke(root, list(map(str, arguments)), input=stdin)
        assert done.exit_code == code, done.output
        return done

    repository, team = tmp_path / "all", tmp_path / "team"
    repository.mkdir()
    for name in ("application", "billing", "orders"):
        (repository / f"{name}.yml").write_text("port: 1")
    run("config", "push", repository)
    schema = '{"properties": {"port": {"type": "integer"}}}'.encode("utf-16")
    run("config", "schema", "orders", "-", stdin=schema)
    (repository / "orders.yml").write_text("port: many")
    refused = run("config", "push", repository, "--dry-run", code=2)
    assert "orders.yml does not fit its schema: port" in refused.stderr
    (repository / "orders.yml").rename(repository / "orders.yaml")
    assert (
        "does not apply to it" in run("config", "push", repository, "--dry-run", "--prune").stderr
    )

    with connect(cluster.endpoints) as client:
        client.add_role("team")
        for user, role in (("root", "root"), ("ann", "team")):
            client.add_user(user, f"password of {user}")
            client.grant_role(user, role)
        client.grant_permission("team", "read", "/config/application/", prefix=True)
        for prefix in ("/config/orders/", "/flags/a"):
            client.grant_permission("team", "read-write", prefix, prefix=True)
        client.enable_auth()
    variables |= {"COORDINATOR_USER": "ann", "COORDINATOR_PASSWORD": "password of ann"}

    assert "you may not read /config/billing/" in run("config", "push", repository, code=1).stderr
    run("config", "pull", team)
    assert sorted(path.name for path in team.iterdir()) == ["application.yml", "orders.yml"]
    (team / "orders-prod.yml").write_text("port: 2")
    (team / "orders.yml").write_text("port: many")
    assert "schemas were not checked" in run("config", "push", team, "--dry-run").stderr
    assert "does not fit its schema" in run("config", "push", team, code=2).stderr
    (team / "orders.yml").write_text("port: 3")
    (team / "application.yml").write_text("port: 3")
    run("config", "push", team, code=1)
    run("get", "/config/orders/prod.yml", code=3)
    (team / "application.yml").write_text("port: 1")
    run("config", "push", team, "--prune", "--all")
    assert run("get", "/config/orders/prod.yml").stdout.strip() == "port: 2"

    # The flags are too large for one request, and the team may not write the last flag.
    flags = {name: {"variants": {"on": "x" * 500_000}} for name in ("a1", "a2", "a3", "b")}
    run("flag", "import", "-", stdin=json.dumps({"flags": flags}), code=1)
    run("get", "/flags/a1", code=3)
    variables |= {"COORDINATOR_USER": "root", "COORDINATOR_PASSWORD": "password of root"}
    run("auth", "disable")


def test_a_push_from_ci_keeps_the_changes_of_other_users(tmp_path):
    key, folder = "/config/shop/prod.yml", tmp_path / "repository"
    folder.mkdir()
    with secured(tmp_path, 1) as cluster:
        shown = {name: cluster.authority.certify("user", name) for name in ("ci", "ann", "dev")}
        shown["root"] = cluster.of_root

        def run(user, *arguments, code=0):
            variables = {
                "COORDINATOR_ENDPOINTS": ",".join(cluster.endpoints),
                "COORDINATOR_CERT": str(shown[user][0]),
                "COORDINATOR_KEY": str(shown[user][1]),
            }
            runner = CliRunner(env=variables, catch_exceptions=False)
            done = runner.invoke(root, list(map(str, arguments)))
            assert done.exit_code == code, done.output
            return done

        def push(text, *options, user="ci", code=0):
            (folder / "shop-prod.yml").write_text(text)
            return run(user, "config", "push", folder, *options, code=code)

        with cluster.connect(*cluster.of_root) as admin:
            for name in ("ci", "dev"):
                admin.add_role(name)
                admin.add_user(name)
                admin.grant_role(name, name)
            admin.grant_permission("ci", "read-write", "/config/shop/", prefix=True)
            admin.grant_permission("dev", "read", "/config/shop/", prefix=True)
            admin.grant_permission("dev", "write", key)
            admin.enable_auth()

        # Before any push is remembered, the authors decide.
        run("ci", "put", key, "timeout: 5\n")
        run("ann", "config", "set", "shop", "timeout=60", "-p", "prod")
        refused = push("timeout: 5\npool: 1\n", "--show-values", code=2)
        assert "by ann at" in refused.stderr and "-timeout: 5\n+timeout: 60" in refused.stdout
        run("ann", "del", key)
        assert "deleted in another way, by ann" in push("timeout: 5\n", code=2).stderr
        run("ci", "put", key, "timeout: 5\n")
        push("timeout: 6\n", "--message", "<b>first</b>")

        # Afterwards, even a change by the same user stays, and so does a finished rollout.
        run("ci", "put", key, "timeout: 7\n")
        assert "by ci at" in push("timeout: 6\n", code=2).stderr
        (file := tmp_path / "next.yml").write_text("timeout: 8\n")
        for options in ((file, "--percent", 10), ("--percent", 100)):
            run("ann", "config", "rollout", "shop", *options, "-p", "prod")
        assert "by ann, ci at" in push("timeout: 6\n", code=2).stderr
        run("ci", "config", "pull", folder)
        run("ci", "config", "push", folder)

        context = cluster.authority.client_context(shown=shown["ci"])
        url = f"https://{cluster.nodes[0].addresses['client']}/api/v1/config/shop"
        with httpx.Client(base_url=url, verify=context, trust_env=False, timeout=60) as http:
            changes = http.get("/history").json()["changes"]
            assert http.get("/history?limit=1").json()["changes"] == changes[:1]
            (pushed,) = (each for each in changes if "message" in each)
            assert pushed["message"] == "<b>first</b>"
            back = http.post("/rollback", json={"revision": pushed["revision"]})
            assert back.json()["written"] == [key]
            for path in ("/history", f"/diff?from={pushed['revision'] - 1}", url):
                assert "+pushed" not in http.get(path).raise_for_status().text
        push("timeout: 8\n", code=2)

        # An earlier push can be undone after a later one, and stays undone.
        (added := folder / "shop-dev.yml").write_text("a: 1\n")
        revision = json.loads(push("timeout: 6\n", "-o", "json").stdout)["revision"]
        push("timeout: 6\nb: 1\n")
        run("ci", "undo", revision, "--yes")
        assert "deleted in another way" in push("timeout: 6\n", code=2).stderr
        added.unlink()

        # A user who may write only the document can push again and again.
        assert (
            "--message needs"
            in push(
                "timeout: 6\na: 1\n", "--message", "x", "--overwrite", user="dev", code=2
            ).stderr
        )
        for options in (("timeout: 1\n", "--overwrite"), ("timeout: 2\n",)):
            assert "only remembered if" in push(*options, user="dev").stderr
