"""Runs random programs of users, roles and permissions on a real etcd and on our node, and compares the results."""

import os
import random
from collections.abc import Iterator
from typing import Any

import pytest

from coordinator.gateways.etcd.pb import auth_pb2 as pb
from coordinator.gateways.etcd.pb import kv_pb2, maintenance_pb2
from tests.etcd import peers
from tests.etcd.remote import UNTRANSLATED, Answer, Remote

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed: make test-etcd"),
    pytest.mark.timeout(3_600),
]

PROGRAMS = max(int(os.environ.get("PROGRAMS") or 0) // 10, 20)
SEED = int(os.environ.get("SEED") or random.SystemRandom().randrange(1 << 20))
STEPS = 60
AUTH, KV = "etcdserverpb.Auth", "etcdserverpb.KV"
USERS = ("root", "u1", "u2")
ROLES = ("root", "r1", "r2")
KEYS = (b"a", b"b", b"c", b"d", b"e")
ENDS = (b"", b"", b"b", b"d", b"f", b"\0")
PASSWORDS = ("p", "p", "q")

Step = tuple[str, str, Any]
"""The user (may be empty), the method and its request."""


def steps(chance: random.Random) -> Iterator[Step]:
    """Yields the steps of a program, which begins without users and may leave any state behind."""

    def of(*choices: Any) -> Any:
        return chance.choice(choices)

    # Roles get one range for each start key. With two, etcd would add another permission when it should replace the
    # second one (docs/clients/etcd.md).
    ends = {
        (role, key): of(*(end for end in ENDS if end > key or end in (b"", b"\0")))
        for role in ROLES
        for key in KEYS
    }
    yield "", f"{AUTH}/UserAdd", pb.AuthUserAddRequest(name="root", password="p")
    yield "", f"{AUTH}/RoleAdd", pb.AuthRoleAddRequest(name="root")
    yield "", f"{AUTH}/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")
    for _ in range(STEPS):
        caller = of("", "root", "root", "u1", "u1", "u2", "u2")
        get = kv_pb2.RangeRequest(key=of(*KEYS), range_end=of(*ENDS), count_only=of(True, False))
        put = kv_pb2.PutRequest(key=of(*KEYS), value=b"v", prev_kv=of(True, False))
        delete = kv_pb2.DeleteRangeRequest(
            key=of(*KEYS), range_end=of(*ENDS), prev_kv=of(True, False)
        )
        ops = [
            kv_pb2.RequestOp(request_range=get),
            kv_pb2.RequestOp(request_put=put),
        ]
        compare = kv_pb2.Compare(
            key=of(*KEYS), range_end=of(*ENDS), target="VERSION", version=of(0, 1)
        )
        txn = kv_pb2.TxnRequest(
            compare=of([], [compare]), success=of([], ops[:1], ops[1:]), failure=of([], ops[:1])
        )
        name, chosen, start = of(*USERS), of(*ROLES), of(*KEYS)
        end = ends[chosen, start]
        # root must always be able to log in, because it disables authentication at the end.
        other, password = of(*USERS[1:]), of(*PASSWORDS)
        permission = pb.Permission(permType=of(0, 1, 2), key=start, range_end=end)
        grant = pb.AuthRoleGrantPermissionRequest(name=chosen, perm=permission)
        revoke = pb.AuthRoleRevokePermissionRequest(role=chosen, key=start, range_end=of(b"", end))

        method, request = of(
            (f"{KV}/Range", get),
            (f"{KV}/Range", get),
            (f"{KV}/Put", put),
            (f"{KV}/Put", put),
            (f"{KV}/DeleteRange", delete),
            (f"{KV}/Txn", txn),
            (f"{KV}/Txn", txn),
            (f"{AUTH}/AuthEnable", pb.AuthEnableRequest()),
            (f"{AUTH}/AuthEnable", pb.AuthEnableRequest()),
            (f"{AUTH}/AuthDisable", pb.AuthDisableRequest())
            if of(*range(4)) == 0
            else (f"{KV}/Range", get),
            (f"{AUTH}/UserAdd", pb.AuthUserAddRequest(name=name, password="p")),
            (f"{AUTH}/UserAdd", pb.AuthUserAddRequest(name=other, options={"no_password": True})),
            (
                f"{AUTH}/UserChangePassword",
                pb.AuthUserChangePasswordRequest(name=other, password=password),
            ),
            (f"{AUTH}/UserGet", pb.AuthUserGetRequest(name=name)),
            (f"{AUTH}/UserList", pb.AuthUserListRequest()),
            (f"{AUTH}/UserDelete", pb.AuthUserDeleteRequest(name=name))
            if of(*range(3)) == 0
            else (f"{KV}/Put", put),
            (f"{AUTH}/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=chosen)),
            (f"{AUTH}/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=chosen)),
            (f"{AUTH}/UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=name, role=chosen)),
            (f"{AUTH}/RoleAdd", pb.AuthRoleAddRequest(name=chosen)),
            (f"{AUTH}/RoleGet", pb.AuthRoleGetRequest(role=chosen)),
            (f"{AUTH}/RoleList", pb.AuthRoleListRequest()),
            (f"{AUTH}/RoleDelete", pb.AuthRoleDeleteRequest(role=chosen)),
            (f"{AUTH}/RoleGrantPermission", grant),
            (f"{AUTH}/RoleGrantPermission", grant),
            (f"{AUTH}/RoleRevokePermission", revoke),
            (f"{AUTH}/Authenticate", pb.AuthenticateRequest(name=name, password=password)),
            ("etcdserverpb.Maintenance/HashKV", maintenance_pb2.HashKVRequest()),
        )
        yield caller, method, request


class Session:
    """One server, and the tokens that it issued."""

    def __init__(self, remote: Remote) -> None:
        self._remote = remote
        self._tokens: dict[str, str] = {}

    def call(self, user: str, method: str, request: Any) -> Answer:
        metadata = []
        # etcd 3.4 refuses a login that carries an invalid token; 3.7 and our node ignore the token.
        if user and method != f"{AUTH}/Authenticate":
            if user not in self._tokens:
                self._log_in(user)
            if user in self._tokens:
                metadata = [("token", self._tokens[user])]
        code, answer = self._remote.call(method, request, metadata=metadata)
        if code == "UNKNOWN" and answer in UNTRANSLATED:
            code, answer = UNTRANSLATED[answer]
        if code == "UNAUTHENTICATED":
            self._tokens.pop(user, None)
        if code == "OK" and method.endswith("/AuthDisable"):
            # etcd 3.4 refuses old tokens even while authentication is disabled; 3.5 and our node ignore them.
            self._tokens.clear()
        if method.endswith("/HashKV") and code == "OK":
            answer = None
        if isinstance(answer, dict):
            answer.pop("token", None)
            if method.endswith("/RoleGet") and request.role == "root" and self._remote.newest:
                # etcd 3.7 shows one permission for all keys; 3.4 and our node show the permissions that were granted.
                answer.pop("perm", None)
        return code, answer

    def _log_in(self, user: str) -> None:
        request = pb.AuthenticateRequest(name=user, password="p")
        code, answer = self._remote.call(f"{AUTH}/Authenticate", request)
        if code == "OK":
            self._tokens[user] = answer["token"]

    def clear(self) -> None:
        """Disables authentication, and deletes all users, roles and keys."""
        self._tokens.clear()
        self._log_in("root")
        self.call("root", f"{AUTH}/AuthDisable", pb.AuthDisableRequest())
        for name in USERS:
            self.call("", f"{AUTH}/UserDelete", pb.AuthUserDeleteRequest(name=name))
        for name in ROLES:
            self.call("", f"{AUTH}/RoleDelete", pb.AuthRoleDeleteRequest(role=name))
        self._tokens.clear()
        everything = kv_pb2.DeleteRangeRequest(key=b"\0", range_end=b"\0")
        code, _ = self.call("", f"{KV}/DeleteRange", everything)
        assert code == "OK"


def test_programs_of_users_have_the_same_results(both: tuple[str, str], server: str) -> None:
    newest = server != peers.DEBIAN
    with Remote(both[0], newest=newest) as one, Remote(both[1], newest=newest) as other:
        theirs, ours = Session(one), Session(other)
        for seed in range(SEED, SEED + PROGRAMS):
            for number, (user, method, request) in enumerate(steps(random.Random(seed))):
                left, right = theirs.call(user, method, request), ours.call(user, method, request)
                assert left == right, (
                    f"seed {seed}, step {number}, user {user!r}: {method}\n{request}\n"
                    f"  etcd: {left}\n  ours: {right}"
                )
            theirs.clear()
            ours.clear()
