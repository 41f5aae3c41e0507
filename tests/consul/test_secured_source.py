"""An import and a bridge from a real Consul with TLS and ACLs, which restarts meanwhile."""

import os
import shutil
import subprocess
from functools import partial

import pytest

from tests.consul.servers import consul_program
from tests.support.bridging import Library, bridging
from tests.support.imports import run
from tests.support.sources import Source, files, guarded

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


NAME = "server.dc1.consul"


def test_mistakes_are_named_and_a_restart_is_survived(tmp_path):
    with (
        Source(tmp_path, NAME) as source,
        guarded(tmp_path / "ours", "ours") as (node, tls, ours, token),
        ours.register("new", "127.0.0.1", 2, ttl_s=600),
    ):
        ask = partial(source.ask, {"X-Consul-Token": "theirs"})
        raft, gossip = source.spare_ports
        settings = f"""
            server=true bootstrap=true bind_addr="127.0.0.1" data_dir="data" node_name="old"
            disable_update_check=true primary_datacenter="dc1" performance{{raft_multiplier=1}}
            ports{{https={source.port} server={raft} serf_lan={gossip} http=-1 dns=-1 serf_wan=-1}}
            ca_file="ca.pem" cert_file="{source.certificate}" key_file="{source.key}" verify_incoming_https=true
            acl{{enabled=true default_policy="deny" tokens{{master="theirs" agent="theirs"}}}}
        """
        source.start(
            [consul_program(), "agent", "-hcl", settings], lambda: ask("PUT", "/v1/kv/a", 1)
        )
        (tmp_path / "token").write_text("theirs\n")
        (tmp_path / "trusted").mkdir()
        shutil.copy(source.tls.ca_file, tmp_path / "trusted")
        variables = {
            "CONSUL_HTTP_SSL": "true",
            "CONSUL_TLS_SERVER_NAME": NAME,
            "CONSUL_CAPATH": str(tmp_path / "trusted"),
            "CONSUL_CLIENT_CERT": str(source.tls.cert_file),
            "CONSUL_CLIENT_KEY": str(source.tls.key_file),
            "CONSUL_HTTP_TOKEN_FILE": str(tmp_path / "token"),
        }
        own_tool = [consul_program(), "kv", "get", f"-http-addr={source.address}", "a"]
        subprocess.run(own_tool, env=os.environ | variables, check=True)

        sides = ["--from", source.address, "--to", node.gateways["consul"], *files("", tls)]
        root = ours.create_api_token("root").secret
        importing = ["import-consul", "--keys-only", f"--token={root}", *sides]
        sharing = ["bridge-consul", f"--token={token}", *sides]
        for command in importing, sharing:
            source.check_mistakes(command, tls, CONSUL_TLS_SERVER_NAME=NAME)
            for mistake, cause in (
                ({"CONSUL_TLS_SERVER_NAME": ""}, "or set CONSUL_TLS_SERVER_NAME"),
                ({"CONSUL_HTTP_TOKEN": "wrong"}, "ACL not found"),
            ):
                assert cause in run(*command, status=1, **variables | mistake).errors

        with (
            bridging(tmp_path / "import", *importing, **variables) as copy,
            bridging(tmp_path / "bridge", *sharing, **variables) as bridge,
        ):
            copy.wait_for("copied 1")
            bridge.wait(lambda: "new" in ask("GET", "/v1/catalog/services"))
            for port in 1, 2:
                source.restart(crash=port == 2)
                ask("PUT", f"/v1/kv/{port}", 1)
                ask("PUT", "/v1/agent/service/register", {"Name": "old", "Port": port})
                copy.wait(lambda port=port: ours.get(f"/consul/{port}"))
                bridge.wait(lambda port=port: Library(ours).ports("old") == [port])
                bridge.wait(lambda: "new" in ask("GET", "/v1/health/service/new?passing"))
            # A Consul that has just started refuses valid tokens, so wait until it has taken all copies again.
            ours.put("/services/newer/instances/1", '{"address": "127.0.0.1", "port": 3}')
            bridge.wait_for("to consul: 2 instances")
            for each in copy, bridge:
                assert each.stop() == 0, each.said()
