"""A cluster with TLS for clients and members, and with users who have certificates, passwords and tokens."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from coordinator_client import Client, Tls, connect
from tests.cluster import fork_server
from tests.cluster.harness import Cluster
from tests.support.certificates import Authority

PASSWORD, TOKEN = "top", "a-token-that-is-long-enough-for-a-secret"
OPTIONAL = {"tls_client_cert_optional": True}
ALIAS = "coordinator.example.com"


class Secured(Cluster):
    """The users are `root`, and `ann`, who also has the role root, and who has PASSWORD and TOKEN."""

    def __init__(self, folder: Path, settings: dict[str, object]) -> None:
        super().__init__(folder / "cluster", self._spawn)
        self.authority = Authority(folder)
        self.of_root = self.authority.certify("user", "root")
        self.settings = settings
        """Further settings for the nodes that start from now on. The value None removes a setting."""

    def _spawn(self, node, nodes, launch):
        certificate, key = self.authority.certify("node", node.name, "127.0.0.1", ALIAS)
        settings = {
            **dict.fromkeys(("tls_cert_file", "peer_tls_cert_file"), certificate),
            **dict.fromkeys(("tls_key_file", "peer_tls_key_file"), key),
            **dict.fromkeys(("tls_client_ca_file", "peer_tls_ca_file"), self.authority.file),
            "grpc_host": "front",
            "limits_logins_per_s_max": 1000,
        }
        with pytest.MonkeyPatch.context() as patch:
            for name, value in (settings | self.settings).items():
                if value is not None:
                    patch.setenv(f"COORDINATOR_{name.upper()}", str(value))
            return fork_server.spawn(node, nodes, launch)

    def connect(self, *shown: Path, node: int = 0, **login: str) -> Client:
        """Returns a client of one node, or of all. `shown` is its certificate and key, if it has any."""
        endpoints = self.endpoints[node - 1] if node else self.endpoints
        return connect(endpoints, tls=Tls(self.authority.file, *shown), timeout_s=60, **login)


@contextmanager
def secured(folder: Path, nodes: int, **settings: object) -> Iterator[Secured]:
    """Runs a cluster. Authentication is off, unless the settings have `auth_from_start`."""
    with closing(Secured(folder, settings)) as cluster, pytest.MonkeyPatch.context() as patch:
        files = cluster.authority.file, *cluster.of_root
        for name, file in zip(("CACERT", "CERT", "KEY"), files, strict=True):
            patch.setenv(f"COORDINATOR_{name}", str(file))
        cluster.use_environment()
        cluster.start(nodes)
        cluster.wait_accounts()
        with cluster.connect(*cluster.of_root) as root:
            for user in {"root", "ann"} - {*root.users()}:
                root.add_user(user, PASSWORD)
                root.grant_role(user, "root")
            root.create_api_token("ann", secret=TOKEN)
        yield cluster
