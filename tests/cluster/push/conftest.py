"""Runs each test of this folder on a plain cluster, and on one with TLS and authentication."""

import os
import random
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from coordinator.tools.localcluster import certificates
from coordinator_client import connect
from tests.cluster.conftest import show_logs
from tests.cluster.harness import Cluster
from tests.cluster.push.harness import PASSWORD, USER, WAIT_S, Scene


@pytest.fixture(params=["plain", "secure"])
def scene(request, tmp_path, monkeypatch) -> Iterator[Scene]:
    """Three nodes, which get the environment variables in `SETTINGS` if the test's file defines that dictionary."""
    for name, value in getattr(request.module, "SETTINGS", {}).items():
        monkeypatch.setenv(name, value)
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"SEED={seed}")
    secure, cluster = request.param == "secure", Cluster(tmp_path / "cluster")
    with ExitStack() as exits:
        exits.callback(cluster.close)
        exits.callback(show_logs, cluster)
        cluster.start(3, tls=secure)
        tls = certificates.client_tls(cluster.path) if secure else None
        client = exits.enter_context(connect(cluster.endpoints, tls=tls, timeout_s=WAIT_S))
        if secure:
            folder = cluster.path / certificates.FOLDER
            monkeypatch.setenv("COORDINATOR_CACERT", str(folder / "ca.pem"))
            monkeypatch.setenv("COORDINATOR_CERT", str(folder / f"user-{certificates.USER}.pem"))
            monkeypatch.setenv("COORDINATOR_KEY", str(folder / f"user-{certificates.USER}.key"))
        cluster.wait_accounts()
        if secure:
            for user in (USER, certificates.USER):
                client.add_user(user, PASSWORD)
                client.grant_role(user, "root")
            client.enable_auth()
        yield Scene(cluster, client, tls, tmp_path, random.Random(seed), exits)
