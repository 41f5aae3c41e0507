"""Runs both bridges and an import between two nodes that each have their own CA, client certificates and users."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from coordinator_client import Tls, connect
from tests.cluster.harness import Cluster
from tests.support.bridging import TIMEOUT_S, Library, bridging
from tests.support.certificates import Authority, needs_openssl
from tests.support.imports import run

pytestmark = [pytest.mark.full, needs_openssl]


@contextlib.contextmanager
def guarded(folder: Path, password: str):
    """Yields a node, its TLS files, a client, and a token of the user `bridge`."""
    folder.mkdir()
    authority = Authority(folder)
    certificate, key = authority.issue("node", "127.0.0.1")
    tls = Tls(authority.file, *authority.issue("stranger"))
    variables = {
        "TLS_CERT_FILE": certificate,
        "TLS_KEY_FILE": key,
        "TLS_CLIENT_CA_FILE": tls.ca_file,
    }
    variables |= {"CACERT": tls.ca_file, "CERT": tls.cert_file, "KEY": tls.key_file}
    with contextlib.ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            for name, file in variables.items():
                patch.setenv(f"COORDINATOR_{name}", str(file))
            cluster = stack.enter_context(contextlib.closing(Cluster(folder / "cluster")))
            cluster.start(1)
            cluster.wait_accounts()
        with connect(cluster.endpoints, tls=tls) as client:
            client.add_user("root", password)
            client.grant_role("root", "root")
            client.add_user("bridge", password)
            client.add_role("bridge")
            client.grant_role("bridge", "bridge")
            client.grant_permission("bridge", "read-write", "/services/", prefix=True)
            client.enable_auth()
        client = connect(cluster.endpoints, tls=tls, user="root", password=password)
        yield (
            cluster.nodes[0],
            tls,
            stack.enter_context(client),
            client.create_api_token("bridge").secret,
        )


def files(prefix: str, tls: Tls) -> list[str]:
    named = {"cacert": tls.ca_file, "cert": tls.cert_file, "key": tls.key_file}
    return [f"--{prefix}{name}={file}" for name, file in named.items()]


@pytest.mark.parametrize("system", ["consul", "eureka"])
def test_credentials_and_tls(system: str, tmp_path: Path) -> None:
    with (
        guarded(tmp_path / "theirs", "their p@ss") as (old, their_tls, theirs, their_token),
        guarded(tmp_path / "ours", "ours") as (new, our_tls, ours, our_token),
        theirs.register("old", "127.0.0.1", 1, ttl=600),
        ours.register("new", "127.0.0.1", 2, ttl=600),
    ):
        command = [f"bridge-{system}", *files(f"{system}-", their_tls), *files("", our_tls)]
        command += ["--to", new.gateways[system], "--ttl", "6", "--from"]
        if system == "consul":
            command.append(old.gateways[system])
            secrets = {"CONSUL_HTTP_TOKEN": their_token, "COORDINATOR_TOKEN": our_token}
        else:
            command.append(f"https://bridge:their%20p%40ss@{old.client}/eureka/")
            secrets = {"COORDINATOR_USER": "bridge", "COORDINATOR_PASSWORD": "ours"}
        wrong = secrets | {"COORDINATOR_TOKEN": "wrong", "COORDINATOR_PASSWORD": "wrong"}
        with bridging(tmp_path / "refused", *command, **wrong) as refused:
            assert refused.process.wait(TIMEOUT_S) == 1
            assert "coordinator can't be read" in refused.said() and "status 40" in refused.said()
        with bridging(tmp_path / "log", *command, **secrets) as bridge:
            bridge.wait(lambda: Library(theirs).ports("new") and Library(ours).ports("old"))
            assert bridge.stop() == 0, bridge.said()


def test_ensembles_are_told_apart_with_credentials_and_tls(tmp_path: Path) -> None:
    with (
        guarded(tmp_path / "theirs", "theirs") as (old, their_tls, theirs, _),
        guarded(tmp_path / "ours", "ours") as (new, our_tls, ours, _),
    ):
        theirs.put("/zk/app", "1")
        source, target = (f"https://{node.gateways['zookeeper']}" for node in (old, new))
        command = ["import-zookeeper", "--once", "--from", source, "--user", "root"]
        command += [*files("zookeeper-", their_tls), "--zookeeper-digest", "root:theirs"]
        same = ("--to", source, *files("", their_tls))
        done = run(*command, *same, status=1, COORDINATOR_PASSWORD="theirs")
        assert "the same cluster" in done.errors
        run(*command, "--to", target, *files("", our_tls), COORDINATOR_PASSWORD="ours")
        assert ours.get("/zk/app").value == b"1"
