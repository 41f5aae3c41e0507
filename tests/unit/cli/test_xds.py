"""`coordctl xds bootstrap`, which connects to nothing."""

import json

import pytest
from click.testing import CliRunner

from coordctl.commands import root
from tests.support.certificates import Authority

A, B = "127.0.0.1:1", "127.0.0.2:1"


def run(*options):
    return CliRunner(catch_exceptions=False).invoke(root, ["xds", "bootstrap", *map(str, options)])


@pytest.mark.parametrize(
    ("options", "uris", "warning"),
    [
        (f"--endpoints {A},{B}", [f"ipv4:{A},{B}", A, B], "for Go and Java, give --server"),
        (f"--endpoints {A},n.test:1", [A, "n.test:1"], "no changes while their node is down"),
        (f"--endpoints {A}", [A], "no changes while their node is down"),
        ("--endpoints nodes.test:1", ["nodes.test:1"], ""),
        (f"--endpoints {A},{B} --server nodes.test:1", ["nodes.test:1"], ""),
        (f"--server {A} --user shop:secret", [A], "send no password"),
    ],
)
def test_servers(options, uris, warning):
    done = run(*options.split())
    assert [each["server_uri"] for each in json.loads(done.stdout)["xds_servers"]] == uris
    assert warning in done.stderr and bool(warning) == bool(done.stderr)
    assert "secret" not in done.output


@pytest.mark.parametrize(
    ("endpoints", "kind"),
    [(A, "/one-server"), (f"{A},{B}", "/address-list"), (f"{A},n.test:1", "")],
)
def test_the_id_tells_nodes_whether_the_file_has_other_servers(endpoints, kind):
    file = json.loads(run("--endpoints", endpoints).stdout)
    assert file["node"]["id"] == f"coordinator-client{kind}"


@pytest.mark.ci
def test_certificates_have_absolute_paths(tmp_path, monkeypatch):
    certificate, key = Authority(tmp_path).issue("shop")
    monkeypatch.chdir(tmp_path)
    files = "--cacert", "ca.pem", "--cert", certificate.name, "--key", key.name
    servers = json.loads(run("--endpoints", f"{A},{B}", *files).stdout)["xds_servers"]
    # No certificate is valid for a list of addresses.
    assert [each["server_uri"] for each in servers] == [A, B]
    paths = servers[0]["channel_creds"][0]["config"].values()
    assert list(paths) == [str(each) for each in (tmp_path / "ca.pem", certificate, key)]


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (f"--server {A},{B}", "takes one address"),
        ("--server nodes.test", "not host:port"),
        ("--zone a/b", "--zone"),
        ("--cacert missing.pem", "missing.pem"),
        ("--server-name nodes.test", "such as nodes.test:1"),
    ],
)
def test_refusals(options, words):
    done = run("--endpoints", A, *options.split())
    assert (done.exit_code, done.stdout) == (2, "") and words in done.stderr
