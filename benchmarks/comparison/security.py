"""The secure mode of the benchmarks: certificates, users and logins, which are the same for Coordinator and etcd.

The certificates are like those of `coordinator certs`. The load comes from the user `app`, whose one role may read and
write the keys below `/`. Its client certificate names it (`tls_client_ca_file`; for etcd, `--client-cert-auth`).

h2load can't present a certificate, so the clusters for unary calls don't ask for one. Each such call has a token from
one earlier login with a password; etcd issues its default simple tokens.

etcd serves HTTP on a separate port (`--listen-client-http-urls`), as it recommends for production. Otherwise, gRPC
with TLS would pass through Go's HTTP server.
"""

import enum
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc

from coordinator.gateways.etcd.pb import auth_pb2 as pb
from coordinator.tools.certs.folder import AUTHORITY, CertificateFolder
from coordinator.tools.localcluster.certificates import DAYS, FOLDER
from coordinator.tools.localcluster.layout import HOST
from coordinator_common.certificates.tls import Tls, secured

SECURE_HELP = "use TLS for clients and peers, client certificates, and a user who is not root"
ROOT, USER = "root", "app"
DNS_USER = "dns"
"""Coordinator's DNS gateway answers with the services that this user may discover."""
PASSWORD = "a long password"
TIMEOUT_S, RETRY_S = 60.0, 0.1


class Login(enum.Enum):
    """How clients prove who they are. All but `NONE` imply TLS for clients and peers."""

    NONE = enum.auto()
    CERTIFICATE = enum.auto()
    TOKEN = enum.auto()
    """A token login is used for h2load, which can't present a certificate. The nodes then don't ask clients for one."""


@dataclass(frozen=True)
class Credentials:
    """The TLS files and the token that a client needs to act as a user."""

    tls: Tls | None = None
    token: str = ""


PLAIN = Credentials()


def issue(folder: Path, name: str, *, node: bool = False) -> Tls:
    """Creates a certificate for a user or a node of the cluster in `folder`. Also creates the CA if there is none."""
    from coordinator.tools.certs.authority import Use, create_authority  # slow to import

    place = CertificateFolder(folder / FOLDER)
    authority, own = place.pair(AUTHORITY).certificate, place.pair(name)
    if not authority.exists():
        place.store(AUTHORITY, create_authority(DAYS), replace=True)
    use, hosts = (Use.NODE, [HOST, "localhost"]) if node else (Use.USER, [])
    place.store(name, place.authority().issue(use, name, hosts, DAYS), replace=True)
    return Tls(authority, own.certificate, own.key)


def enable_users(folder: Path, endpoint: str, login: Login) -> tuple[Credentials, Credentials]:
    """Turns authentication on through etcd's API, as soon as a new cluster serves.

    Returns the credentials of root, and those of a user who may read and write the keys below `/`.
    """
    if login is Login.NONE:
        return PLAIN, PLAIN
    root = issue(folder, ROOT)
    rights = pb.Permission(permType=pb.Permission.READWRITE, key=b"/", range_end=b"0")
    with grpc.secure_channel(endpoint, secured(root).credentials) as channel:
        for role in (ROOT, USER):
            _call(channel, "RoleAdd", pb.AuthRoleAddRequest(name=role))
        grant = pb.AuthRoleGrantPermissionRequest(name=USER, perm=rights)
        _call(channel, "RoleGrantPermission", grant)
        for user, role in ((ROOT, ROOT), (USER, USER), (DNS_USER, USER)):
            add = pb.AuthUserAddRequest(name=user, options=pb.UserAddOptions(no_password=True))
            if login is Login.TOKEN:
                add = pb.AuthUserAddRequest(name=user, password=PASSWORD)
            _call(channel, "UserAdd", add)
            _call(channel, "UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role))
        _call(channel, "AuthEnable", pb.AuthEnableRequest())
        if login is Login.CERTIFICATE:
            return Credentials(root), Credentials(issue(folder, USER))

        def log_in(user: str) -> Credentials:
            request = pb.AuthenticateRequest(name=user, password=PASSWORD)
            reply = pb.AuthenticateResponse.FromString(_call(channel, "Authenticate", request))
            return Credentials(Tls(root.ca_file), reply.token)

        return log_in(ROOT), log_in(USER)


def _call(channel: grpc.Channel, method: str, request: Any) -> bytes:
    """Repeats a call until it has taken effect, as a new cluster refuses calls at first; returns the encoded reply."""
    call: Any = channel.unary_unary(f"/etcdserverpb.Auth/{method}")
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return bytes(call(request.SerializeToString(), timeout=TIMEOUT_S))
        except grpc.RpcError as error:
            if "already exists" in str(error):
                return b""
            if time.monotonic() > deadline:
                raise RuntimeError(f"can't set up the users: {method} fails") from error
            time.sleep(RETRY_S)
