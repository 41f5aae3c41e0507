"""A bridge to a real Eureka with TLS and a login, which restarts meanwhile."""

import base64
from functools import partial

import pytest

from tests.eureka.api import registration
from tests.eureka.reference import QUICK_START, server_command
from tests.support.bridging import Library, bridging
from tests.support.imports import run
from tests.support.sources import Source, files, guarded

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


LOGIN = f"Basic {base64.b64encode(b'ann:theirs').decode()}"


def test_a_bridge_names_mistakes_and_survives_a_restart(tmp_path):
    with (
        Source(tmp_path, "eureka", "127.0.0.1") as source,
        guarded(tmp_path / "ours", "ours") as (node, tls, ours, _),
        ours.register("new", "127.0.0.1", 2, ttl_s=600),
    ):
        ask = partial(source.ask, {"Authorization": LOGIN})
        listed = partial(ask, "GET", "/eureka/apps")
        server = [
            *server_command(source.port, *QUICK_START),
            f"--required-login={LOGIN}",
            f"--server.ssl.certificate={source.certificate}",
            f"--server.ssl.certificate-private-key={source.key}",
            f"--server.ssl.trust-certificate={source.tls.ca_file}",
            "--server.ssl.client-auth=need",
            "--eureka.server.use-read-only-response-cache=false",
        ]
        source.start(server, listed)

        command = ["bridge-eureka", "--from", source.address, "--to", node.client, *files("", tls)]
        variables = {"COORDINATOR_USER": "bridge", "COORDINATOR_PASSWORD": "ours"}
        source.check_mistakes(command, tls, **variables)
        command += files("eureka-", source.tls)
        assert "it requires a user" in run(*command, status=1, **variables).errors
        variables["EUREKA_USER"] = "ann"
        assert "it refuses the user" in run(*command, status=1, **variables).errors

        with bridging(tmp_path / "log", *command, EUREKA_PASSWORD="theirs", **variables) as bridge:
            bridge.wait(lambda: '"NEW"' in listed())
            source.restart()
            ask("POST", "/eureka/apps/OLD", registration("OLD", "one"))
            bridge.wait(lambda: Library(ours).ports("old") and '"NEW"' in listed())
            assert bridge.stop() == 0, bridge.said()
