"""Our node admits the same clients as etcd, as the same users, for each CA file and client certificate chain."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

from coordinator.gateways.etcd.pb import auth_pb2 as pb
from tests.etcd import peers
from tests.etcd.authorities import EARLY, EXPIRED, Tools
from tests.etcd.node import node
from tests.support.ports import find_free_ports

pytestmark = [
    pytest.mark.full,
    pytest.mark.usefixtures("front_only"),
    pytest.mark.skipif(
        not all(map(shutil.which, ("etcd", "openssl", "cfssl"))),
        reason="etcd, openssl or cfssl is not installed: make test-etcd",
    ),
]

USERS = ("ann", "Users", "zoë")
REFUSED, NOBODY = "refused", "no user"
CHAINS = (
    *("direct", "ann", "ann ours", "ann ours root", "ann root ours", "ann other ours"),
    *("ann old", "ann coming", "ann old ours", "ann crossed", "sibling other", "stranger foreign"),
    *("deep", "deep team", "deep team ours", "deep ours team", "forged ann ours", "orphan heir"),
    *(
        f"{each} ours"
        for each in ("expired", "early", "web", "stolen", "directory", "unicode", "spiffe")
    ),
)
FILES = (
    *(
        ("root", ""),
        ("ours", ""),
        ("root ours", ""),
        ("ours root", ""),
        ("team", ""),
        ("foreign", ""),
    ),
    *(
        ("old", ""),
        ("old ours", ""),
        ("coming", ""),
        ("root old", ""),
        ("dead", ""),
        ("dead heir", ""),
    ),
    *(("ann", ""), ("ours", "ours"), ("root", "root"), ("root ours", "root")),
)
"""Each case has the trusted CAs, and the CA whose CRL applies."""
ONLY_ETCD_ADMITS = {
    # The file has only an expired version of an intermediate, and the client sends a valid one.
    ("root old", ""): (
        *("ann ours", "ann ours root", "ann root ours", "ann other ours", "ann old ours"),
        *(
            "deep team ours",
            "deep ours team",
            "stolen ours",
            "directory ours",
            "unicode ours",
            "spiffe ours",
        ),
    ),
    # The file has an intermediate and its root, which has expired.
    ("dead heir", ""): ("orphan heir",),
    # The file has the client's own certificate, and the client sends an issuer that is not valid.
    ("ann", ""): ("ann old", "ann coming"),
    # The client leaves out its revoked intermediate, which the file has.
    ("root ours", "root"): ("ann", "ann old", "ann coming", "ann crossed", "deep team"),
}
"""The differences that coordinator/certificates/DESIGN.md lists."""


@pytest.fixture(scope="module")
def tools(tmp_path_factory: pytest.TempPathFactory) -> Tools:
    tools = Tools(tmp_path_factory.mktemp("company"))
    make = tools.openssl
    for name in ("root", "foreign", "operators"):
        make(name, name, "authority")
    make("dead", "dead", "authority", dates=EXPIRED)
    for name, by in (("ours", "root"), ("other", "root"), ("heir", "dead")):
        make(name, by, "authority")
    make("old", "root", "authority", dates=EXPIRED, key_of="ours")
    make("coming", "root", "authority", dates=EARLY, key_of="ours")
    make("crossed", "foreign", "authority", key_of="ours")
    tools.cfssl("team", "ours", "team", "authority")
    tools.cfssl("deep", "team", "ann")
    make("node", "operators", "server", "/CN=node")
    make("admin", "operators", subject="/CN=root")
    signers = {"direct": "root", "sibling": "other", "stranger": "foreign", "orphan": "heir"}
    for name, by in (signers | {"ann": "ours", "stolen": "ours"}).items():
        make(name, by)
    make("forged", "ann", subject="/CN=root")
    make("expired", "ours", dates=EXPIRED)
    make("early", "ours", dates=EARLY)
    make("web", "ours", "server")
    make("directory", "ours", subject="/DC=example/DC=corp/CN=Users/CN=ann")
    make("unicode", "ours", subject="/CN=zoë/O=Example")
    make("spiffe", "ours", "spiffe", "/O=SPIRE")
    tools.revoke("stolen", "ours")
    tools.revoke("ours", "root")
    return tools


@contextmanager
def etcd(program: str, folder: Path, *flags: str) -> Iterator[str]:
    client, peer = (f"127.0.0.1:{port}" for port in find_free_ports(2))
    command = [
        *(program, f"--data-dir={folder / 'etcd'}", "--enable-grpc-gateway=false", *flags),
        *(f"--{kind}-client-urls=https://{client}" for kind in ("listen", "advertise")),
        *(f"--{kind}-peer-urls=http://{peer}" for kind in ("listen", "initial-advertise")),
        f"--initial-cluster=default=http://{peer}",
    ]
    with (folder / "log").open("wb") as log, subprocess.Popen(command, stderr=log) as process:
        try:
            yield client
        finally:
            process.kill()


def connect(address: str, tools: Tools, chain: str) -> grpc.Channel:
    files = tools.read("operators"), tools.read(chain.split()[0], "key"), tools.read(chain)
    options = [("grpc.use_local_subchannel_pool", 1)]
    return grpc.secure_channel(address, grpc.ssl_channel_credentials(*files), options)


def call(channel, method, request, wait=False):
    invoke = channel.unary_unary(f"/etcdserverpb.Auth/{method}")
    invoke(request.SerializeToString(), timeout=peers.START_TIMEOUT_S, wait_for_ready=wait)


def user_of(address: str, tools: Tools, chain: str) -> str:
    """Finds out as which user a chain is admitted. This relies on the rule that only root may look up other users."""
    with connect(address, tools, chain) as channel:
        for name in ("root", *USERS):
            try:
                call(channel, "UserGet", pb.AuthUserGetRequest(name=name))
                return name
            except grpc.RpcError as error:
                assert error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED
                if error.code() is grpc.StatusCode.UNAVAILABLE:
                    return REFUSED
    return NOBODY


def users_at(address: str, tools: Tools) -> dict[str, str]:
    """Turns authentication on, and returns the user of each chain."""
    with connect(address, tools, "admin") as channel:
        for name in ("root", *USERS):
            call(
                channel,
                "UserAdd",
                pb.AuthUserAddRequest(name=name, options={"no_password": True}),
                wait=True,
            )
        call(channel, "UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
        call(channel, "AuthEnable", pb.AuthEnableRequest())
    assert user_of(address, tools, "admin") == "root"
    return {chain: user_of(address, tools, chain) for chain in CHAINS}


@pytest.mark.parametrize(("trusted", "revoking"), FILES)
def test_the_same_users_get_in(tools, tmp_path, server, trusted, revoking):
    own, key = (str(tools.folder / f"node.{each}") for each in ("pem", "key"))
    plain, listed = tmp_path / "plain.pem", tmp_path / "listed.pem"
    plain.write_bytes(tools.read(f"{trusted} operators"))
    listed.write_bytes(plain.read_bytes() + tools.read(revoking, "crl"))
    flags = [
        f"--cert-file={own}",
        f"--key-file={key}",
        "--client-cert-auth",
        f"--trusted-ca-file={plain}",
    ]
    flags += [f"--client-crl-file={tools.folder / revoking}.der"] if revoking else []
    with (
        etcd(server, tmp_path, *flags) as theirs,
        node(
            tmp_path / "ours", tls_cert_file=own, tls_key_file=key, tls_client_ca_file=str(listed)
        ) as ours,
    ):
        found, expected = users_at(ours, tools), users_at(theirs, tools)
    stricter = ONLY_ETCD_ADMITS.get((trusted, revoking), ())
    assert REFUSED not in map(expected.get, stricter)
    assert found == expected | dict.fromkeys(stricter, REFUSED)
