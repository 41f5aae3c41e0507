"""Crosses each port and each mode of a node with each kind of certificate and of secret.

DNS is left out, because it has neither TLS nor a login.
"""

import itertools
import ssl
from contextlib import closing
from functools import partial

import httpx
import pytest
from click.testing import CliRunner

from coordctl.commands import root as coordctl
from tests.cluster.login_requests import INTERFACES, WAIT_S, Caller
from tests.cluster.secured import OPTIONAL, PASSWORD, TOKEN, secured
from tests.support.certificates import Authority

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("login table")]

CLOSED, REFUSED, SERVED = "closed", "refused", "served"
MODES = {
    "required": {},
    "optional": OPTIONAL,
    "unused": {"tls_client_ca_file": None, "login_required": True},
    "required, authentication off": {},
    "optional, authentication off": OPTIONAL,
}
"""The settings of each mode. Its name says how the node treats client certificates."""

SECRETS = ("no", "right", "wrong")
NEVER, ALWAYS, NOTHING = (CLOSED,) * 3, (SERVED,) * 3, (REFUSED,) * 3
BY_SECRET, UNLESS_WRONG = (REFUSED, SERVED, REFUSED), (SERVED, SERVED, REFUSED)
EXPECTED = {
    "none": (NEVER, BY_SECRET, BY_SECRET, NEVER, NOTHING),
    "valid": (UNLESS_WRONG, UNLESS_WRONG, BY_SECRET, ALWAYS, ALWAYS),
    "of no user": (BY_SECRET, BY_SECRET, BY_SECRET, ALWAYS, ALWAYS),
    "expired": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
    "revoked by the cluster": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
    "revoked by a list": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
    "foreign": (NEVER, NEVER, BY_SECRET, NEVER, NEVER),
}
"""For each certificate and each of MODES, the outcomes of the three SECRETS."""


@pytest.fixture(scope="module", params=MODES)
def mode(request):
    return request.param


@pytest.fixture(scope="module")
def callers(mode, tmp_path_factory):
    """A caller for each kind of certificate. The faulty certificates name users who may do everything."""
    with secured(tmp_path_factory.mktemp("table"), 1) as cluster:
        certify = partial(cluster.authority.certify, "user")
        shown = {
            "none": None,
            "valid": cluster.of_root,
            "of no user": certify("proxy"),
            "expired": certify("ann", expired=True),
            "revoked by the cluster": certify("bob"),
            "revoked by a list": certify("eve"),
            "foreign": Authority(tmp_path_factory.mktemp("foreign")).certify("user", "root"),
        }
        cluster.authority.revoke(shown["revoked by a list"][0])
        revoke = ["cert", "revoke", str(shown["revoked by the cluster"][0])]
        done = CliRunner().invoke(coordctl, ["--endpoints", cluster.endpoints[0], *revoke])
        assert done.exit_code == 0, done.output
        with cluster.connect(*cluster.of_root) as root:
            for user in ("bob", "eve"):
                root.add_user(user)
                root.grant_role(user, "root")
            for key in ("/a", "/consul/a", "/services/shop/instances/1"):
                root.put(key, '{"address": "10.1.2.3", "port": 80}')
            if "off" not in mode:
                root.enable_auth()
        cluster.settings = MODES[mode]
        cluster.restart(1)
        yield {kind: Caller(cluster, files) for kind, files in shown.items()}


def outcome(request, caller, kind, secret):
    right = PASSWORD if kind == "password" else TOKEN
    sent = {"no": "", "right": right, "wrong": right[::-1]}[secret]
    try:
        return SERVED if request(caller, **{kind: sent}) else REFUSED
    except ConnectionError, ssl.SSLError, httpx.NetworkError, httpx.RemoteProtocolError:
        return CLOSED


@pytest.mark.parametrize("interface", INTERFACES)
def test_who_is_served(mode, callers, interface):
    request, kinds = INTERFACES[interface]
    found, expected = {}, {}
    for certificate, kind in itertools.product(callers, kinds):
        wanted = EXPECTED[certificate][list(MODES).index(mode)]
        if interface == "etcd's JSON" and wanted == UNLESS_WRONG:
            wanted = BY_SECRET  # As in etcd, a certificate is not a login there.
        if interface == "ZooKeeper" and wanted == NOTHING:
            wanted = REFUSED, CLOSED, CLOSED  # A login that can't be checked ends the connection.
        if interface == "ZooKeeper" and wanted == UNLESS_WRONG:
            wanted = ALWAYS  # Once a client has a user, a digest is only an identity for ACLs.
        expected[certificate, kind] = wanted
        found[certificate, kind] = tuple(
            outcome(request, callers[certificate], kind, secret) for secret in SECRETS
        )
    assert found == expected


def test_the_port_without_tls_serves_no_data(callers):
    url = f"http://{callers['none'].address('http')}"
    with httpx.Client(base_url=url, trust_env=False, timeout=WAIT_S) as client:
        for headers in ({}, {"Authorization": TOKEN}, {"Authorization": "wrong"}):
            assert "use https" in client.get("/api/v1/keys/a", headers=headers).text
            assert (
                "use https"
                in client.post("/v3/kv/range", json={"key": "L2E="}, headers=headers).text
            )


def test_the_peer_port_refuses_all_clients(callers):
    for kind, caller in callers.items():
        try:
            with closing(caller.connection("peer")) as stream:
                ending = stream.read()
        except (ssl.SSLError, ConnectionError) as error:
            assert kind != "none" or "CERTIFICATE_REQUIRED" in str(error)
        else:
            assert kind != "none" and not ending
