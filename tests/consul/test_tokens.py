"""API tokens with `coordctl` and with the command `consul`, while a node is killed."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from coordinator_client import connect
from tests.consul.conftest import api_of
from tests.consul.servers import consul

pytestmark = pytest.mark.full


def test_tokens(cluster):
    address = api_of(cluster, 2).address

    def coordctl(*arguments, given=None):
        command = [Path(sys.executable).with_name("coordctl"), *arguments]
        command += ["--endpoints", ",".join(cluster.endpoints), "--user", "root:secret"]
        return subprocess.run(
            command, input=given, capture_output=True, text=True, check=True
        ).stdout

    with connect(cluster.endpoints) as client:
        client.add_user("root", "secret")
        client.grant_role("root", "root")
        client.add_user("shop")
        client.add_role("shop")
        client.grant_role("shop", "shop")
        client.grant_permission("shop", "read-write", "/consul/shop/", prefix=True)
        client.enable_auth()
    root = coordctl("token", "create", "root").strip()
    kept = "5f0e3c1a-0000-4000-8000-00000000abcd"
    coordctl("token", "create", "shop", "--description", "old", "--secret-file", "-", given=kept)
    created = consul(address, "acl", "token", "create", f"-token={root}", "-policy-name=shop")
    fields = dict(line.split() for line in created.splitlines()[:2])

    cluster.kill(1)
    cluster.wait_ready()
    for token in (kept, fields["SecretID:"]):
        consul(address, "kv", "put", f"-token={token}", "shop/a", "1")
        consul(address, "kv", "put", f"-token={token}", "other", "1", status=1)
    assert "old" in consul(address, "acl", "token", "read", "-self", f"-token={kept}")
    assert "old" in coordctl("token", "list")
    consul(address, "acl", "token", "delete", f"-token={root}", "-id", fields["AccessorID:"])
    listed = json.loads(coordctl("token", "list", "-o", "json"))["tokens"]
    (id,) = (each["id"] for each in listed if each["user"] == "shop")
    coordctl("token", "revoke", id)
    assert id not in consul(address, "acl", "token", "list", f"-token={root}")
    for token in (kept, fields["SecretID:"]):
        consul(address, "kv", "put", f"-token={token}", "shop/a", "2", status=1)
    # Digests are compared without a login.
    coordctl("auth", "disable")
