"""Runs both bridges and an import between two nodes that each have their own CA, client certificates and users."""

from pathlib import Path

import pytest

from tests.support.bridging import TIMEOUT_S, Library, bridging
from tests.support.certificates import needs_openssl
from tests.support.imports import run
from tests.support.sources import files, guarded

pytestmark = [pytest.mark.full, needs_openssl]


@pytest.mark.parametrize("system", ["consul", "eureka"])
def test_credentials_and_tls(system: str, tmp_path: Path) -> None:
    with (
        guarded(tmp_path / "theirs", "their p@ss") as (old, their_tls, theirs, their_token),
        guarded(tmp_path / "ours", "ours") as (new, our_tls, ours, our_token),
        theirs.register("old", "127.0.0.1", 1, ttl_s=600),
        ours.register("new", "127.0.0.1", 2, ttl_s=600),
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
