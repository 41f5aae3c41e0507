"""Random requests to every interface, about a few keys."""

import json
import random
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

import msgspec

from coordinator.features.webhooks.definitions import new_secret
from coordinator.gateways.etcd.pb import cluster_pb2 as etcd_cluster
from coordinator.gateways.etcd.pb import concurrency_pb2, lease_pb2, maintenance_pb2
from coordinator.gateways.etcd.pb import kv_pb2 as etcd_kv
from coordinator.state.view import prefix_end
from coordinator_client.pb import (
    auth_pb2,
    cluster_pb2,
    common_pb2,
    kv_pb2,
    pipeline_pb2,
    registry_pb2,
    session_pb2,
)
from coordinator_common.webhook_keys import Definition, definition_key

FOLDERS = (b"/a/", b"/b/", b"/services/web/instances/", b"/services/db/instances/")
SERVICES = (b"/services/web/", b"/services/db/", b"/services/")
PROPERTIES = (b"/config/web/default/port", b"/config/zoo/default@next/port")
WEBHOOK = definition_key("bobs")
FLAG = b"/flags/new"
KEYS = (
    *(folder + name for folder in FOLDERS for name in (b"1", b"2", b"3")),
    *PROPERTIES,
    WEBHOOK,
    FLAG,
)
ANNS, BOBS = 8, 7
"""The ids of ann's and bob's sessions."""
SECRET = new_secret()
HOSTS = tuple(f"10.0.0.{n}" for n in range(1, 5))

Asked = tuple[str, Any]
"""A method and a request."""


def value_for(chance: random.Random, key: bytes) -> bytes:
    """Returns a random value for `key`. The key of an instance, a webhook or a flag gets a valid definition."""
    if key.startswith(b"/services/"):
        return b'{"address":"%s","port":80}' % chance.choice(HOSTS).encode()
    if key == WEBHOOK:
        url = f"http://127.0.0.1:{chance.randrange(1, 5)}/"
        return msgspec.json.encode(Definition(url, SECRET, "bob", prefix=b"/b/"))
    if key == FLAG:
        return b'{"variants":{"a":1,"b":2},"defaultVariant":"%s"}' % chance.choice([b"a", b"b"])
    return b"%d" % chance.randrange(5)


class UserRequests:
    """Generates random requests, most of which use the keys in `often`."""

    def __init__(self, chance: random.Random, often: Sequence[bytes]) -> None:
        self._chance = chance
        self._often = often or KEYS

    def one_of(self, *choices: Any) -> Any:
        return self._chance.choice(choices)

    def key(self) -> bytes:
        return self._chance.choice(self._often if self._chance.random() < 0.6 else KEYS)

    def span(self) -> tuple[bytes, bytes]:
        """Returns the first key of a range and its end, as etcd's requests have them."""
        low, high = sorted(self._chance.sample(KEYS, 2))
        folder = self.key()[:-1]
        end = prefix_end(folder) or b""
        return self.one_of((folder, end), (folder, end), (low, high), (b"/", b"0"), (low, b"\0"))

    def selector(self) -> common_pb2.Selector:
        if self.one_of(True, False):
            return common_pb2.Selector(key=self.key())
        low, end = self.span()
        return common_pb2.Selector(key=low, range_end=end)

    def number(self) -> common_pb2.RequestId | None:
        if self._chance.random() < 0.5:
            return None
        return common_pb2.RequestId(
            session=self.one_of(ANNS, BOBS), sequence=self.one_of(*range(1, 30))
        )

    def revision(self) -> int:
        return self.one_of(0, 0, 0, *range(2, 30))

    # --- the native API -----------------------------------------------------------------------------------

    def range(self, *, inner: bool = False) -> kv_pb2.RangeRequest:
        of = self.one_of
        delimiter = of(b"", b"", b"/", b"2")
        selector = self.selector()
        if delimiter:
            selector = common_pb2.Selector(key=of(self.key()[:-1], b"/"), prefix=True)
        return kv_pb2.RangeRequest(
            selector=selector,
            revision=self.revision(),
            limit=of(0, 0, 1, 2),
            keys_only=of(False, True),
            count_only=of(False, False, True),
            delimiter=delimiter,
            start_after=of(b"", b"", self.key()),
            local=not inner and of(False, True),
        )

    def put(self) -> kv_pb2.PutRequest:
        key = self.key()
        return kv_pb2.PutRequest(
            key=key,
            value=value_for(self._chance, key),
            session=self.one_of(0, 0, 0, ANNS, BOBS),
            prev_kv=self.one_of(False, True),
            sequence=self.one_of(False, False, False, True),
        )

    def delete(self) -> kv_pb2.DeleteRangeRequest:
        return kv_pb2.DeleteRangeRequest(selector=self.selector(), prev_kv=self.one_of(False, True))

    def compare(self) -> kv_pb2.Compare:
        target = self.one_of(
            {"value": b"2"},
            {"version": 2},
            {"mod_revision": 9},
            {"session": BOBS},
            {"exists": True},
        )
        operator = 0 if "exists" in target else self.one_of(0, 1, 2, 4)
        return kv_pb2.Compare(selector=self.selector(), operator=operator, **target)

    def txn(self, depth: int = 2) -> kv_pb2.TxnRequest:
        def ops() -> list[kv_pb2.RequestOp]:
            found = []
            for _ in range(self.one_of(0, 1, 1, 2)):
                kind = self.one_of("range", "range", "put", "delete_range", "txn")
                if kind == "txn" and depth:
                    found.append(kv_pb2.RequestOp(txn=self.txn(depth - 1)))
                elif kind == "put":
                    found.append(kv_pb2.RequestOp(put=self.put()))
                elif kind == "delete_range":
                    found.append(kv_pb2.RequestOp(delete_range=self.delete()))
                else:
                    found.append(kv_pb2.RequestOp(range=self.range(inner=True)))
            return found

        compares = [self.compare() for _ in range(self.one_of(0, 1, 1))]
        return kv_pb2.TxnRequest(compares=compares, success=ops(), failure=ops())

    def numbered(self, request: Any) -> Any:
        """Returns the write `request`, to which it sometimes adds a request number."""
        number = self.number()
        if number is not None:
            request.request.CopyFrom(number)
        return request

    def session(self) -> int:
        return int(self.one_of(ANNS, BOBS, 20, 21))

    def native(self) -> Asked:
        """Returns a request to Coordinator's own API."""
        of, service = self.one_of, self.one_of("web", "db")
        instance = registry_pb2.Instance(
            service=service, id=of("1", "2"), address=of(*HOSTS), port=1
        )
        pipeline = pipeline_pb2.PipelineRequest(
            calls=[
                of(
                    pipeline_pb2.PipelineCall(id=1, range=self.range()),
                    pipeline_pb2.PipelineCall(id=1, put=self.numbered(self.put())),
                    pipeline_pb2.PipelineCall(id=1, txn=self.numbered(self.txn())),
                    pipeline_pb2.PipelineCall(
                        id=1, session_get=session_pb2.SessionGetRequest(id=self.session())
                    ),
                )
            ]
        )
        session = self.session()
        method, request = of(
            ("KV/Range", self.range()),
            ("KV/Range", self.range()),
            ("KV/Put", self.numbered(self.put())),
            ("KV/DeleteRange", self.numbered(self.delete())),
            ("KV/Txn", self.numbered(self.txn())),
            ("KV/Txn", self.numbered(self.txn())),
            ("KV/History", kv_pb2.HistoryRequest(key=self.key(), limit=of(0, 1))),
            ("KV/Sizes", kv_pb2.SizesRequest(prefix=self.key()[: of(0, 3, 20)], depth=of(1, 9))),
            ("Pipeline/Run", pipeline),
            ("Session/Open", session_pb2.SessionOpenRequest(id=session, ttl_ms=60_000)),
            ("Session/KeepAlive", session_pb2.SessionKeepAliveRequest(ids=[session])),
            ("Session/Close", session_pb2.SessionCloseRequest(id=session)),
            ("Session/Get", session_pb2.SessionGetRequest(id=session)),
            ("Session/List", session_pb2.SessionListRequest()),
            ("Registry/List", registry_pb2.RegistryListRequest()),
            ("Registry/List", registry_pb2.RegistryListRequest(service=service)),
            (
                "Registry/Register",
                registry_pb2.RegisterRequest(
                    instance=instance, session=of(ANNS, BOBS), keep_state=of(False, True)
                ),
            ),
            ("Registry/Deregister", registry_pb2.DeregisterRequest(service=service, id="1")),
            (
                "Registry/SetState",
                registry_pb2.SetStateRequest(service=service, id="1", state="STATE_DRAINING"),
            ),
            ("Cluster/Status", cluster_pb2.StatusRequest(digest=of(False, True))),
            ("Cluster/MemberList", cluster_pb2.MemberListRequest()),
            ("Cluster/SnapshotSave", cluster_pb2.SnapshotSaveRequest()),
            ("Auth/GetUser", auth_pb2.GetUserRequest(name=of("ann", "bob"))),
            ("Auth/ListUsers", auth_pb2.ListUsersRequest()),
            ("Auth/GetRole", auth_pb2.GetRoleRequest(name=of("some", "root"))),
        )
        return f"coordinator.v1.{method}", request

    # --- etcd's API ---------------------------------------------------------------------------------------

    def etcd_span(self) -> dict[str, bytes]:
        if self.one_of(True, False):
            return {"key": self.key()}
        low, end = self.span()
        return {"key": low, "range_end": end}

    def etcd_range(self) -> etcd_kv.RangeRequest:
        of = self.one_of
        return etcd_kv.RangeRequest(
            **self.etcd_span(),
            limit=of(0, 0, 1),
            revision=self.revision(),
            sort_order=of(0, 1, 2),
            sort_target=of(0, 1, 2, 3, 4),
            serializable=of(False, True),
            count_only=of(False, False, True),
            min_mod_revision=of(0, 0, 5),
            max_create_revision=of(0, 0, 9),
        )

    def etcd_put(self) -> etcd_kv.PutRequest:
        key, keeps = self.key(), self.one_of(False, False, True)
        value = b"" if keeps else value_for(self._chance, key)
        return etcd_kv.PutRequest(
            key=key,
            value=value,
            ignore_value=keeps,
            lease=self.one_of(0, 0, ANNS, BOBS),
            prev_kv=self.one_of(False, True),
        )

    def etcd_txn(self) -> etcd_kv.TxnRequest:
        delete = etcd_kv.DeleteRangeRequest(**self.etcd_span(), prev_kv=self.one_of(False, True))

        def op() -> etcd_kv.RequestOp:
            return self.one_of(
                etcd_kv.RequestOp(request_range=self.etcd_range()),
                etcd_kv.RequestOp(request_put=self.etcd_put()),
                etcd_kv.RequestOp(request_delete_range=delete),
            )

        compare = etcd_kv.Compare(**self.etcd_span(), target="CREATE", create_revision=0)
        return etcd_kv.TxnRequest(compare=[compare], success=[op()], failure=[op()])

    def etcd(self) -> Asked:
        """Returns a request to etcd's API."""
        of, lease = self.one_of, self.session()
        name = of(b"/a/lock", b"/b/lock")
        leader = concurrency_pb2.LeaderKey(name=name, key=name + b"/8", rev=of(3, 9), lease=ANNS)
        cc, kv, lp, mp = concurrency_pb2, etcd_kv, lease_pb2, maintenance_pb2
        method, request = of(
            ("etcdserverpb.KV/Range", self.etcd_range()),
            ("etcdserverpb.KV/Range", self.etcd_range()),
            ("etcdserverpb.KV/RangeStream", self.etcd_range()),
            ("etcdserverpb.KV/Put", self.etcd_put()),
            ("etcdserverpb.KV/DeleteRange", kv.DeleteRangeRequest(**self.etcd_span())),
            ("etcdserverpb.KV/Txn", self.etcd_txn()),
            ("etcdserverpb.KV/Txn", self.etcd_txn()),
            ("etcdserverpb.Lease/LeaseGrant", lp.LeaseGrantRequest(ID=lease, TTL=60)),
            ("etcdserverpb.Lease/LeaseRevoke", lp.LeaseRevokeRequest(ID=lease)),
            ("etcdserverpb.Lease/LeaseKeepAlive", lp.LeaseKeepAliveRequest(ID=lease)),
            (
                "etcdserverpb.Lease/LeaseTimeToLive",
                lp.LeaseTimeToLiveRequest(ID=lease, keys=of(False, True)),
            ),
            ("etcdserverpb.Lease/LeaseLeases", lp.LeaseLeasesRequest()),
            ("etcdserverpb.Cluster/MemberList", etcd_cluster.MemberListRequest()),
            ("etcdserverpb.Maintenance/Status", mp.StatusRequest()),
            ("etcdserverpb.Maintenance/Alarm", mp.AlarmRequest()),
            ("etcdserverpb.Maintenance/Hash", mp.HashRequest()),
            ("etcdserverpb.Maintenance/HashKV", mp.HashKVRequest()),
            ("etcdserverpb.Maintenance/Snapshot", mp.SnapshotRequest()),
            ("v3lockpb.Lock/Lock", cc.LockRequest(name=name, lease=ANNS)),
            ("v3lockpb.Lock/Unlock", cc.UnlockRequest(key=of(name + b"/8", self.key()))),
            (
                "v3electionpb.Election/Campaign",
                cc.CampaignRequest(name=name, lease=ANNS, value=b"x"),
            ),
            ("v3electionpb.Election/Proclaim", cc.ProclaimRequest(leader=leader, value=b"y")),
            ("v3electionpb.Election/Leader", cc.LeaderRequest(name=of(name, name[:2]))),
            ("v3electionpb.Election/Resign", cc.ResignRequest(leader=leader)),
        )
        return method, request

    # --- DNS ----------------------------------------------------------------------------------------------

    def dns(self) -> tuple[str, str]:
        """Returns a name and a type of records."""
        of, service = self.one_of, self.one_of("web", "db")
        last = of(*HOSTS).rpartition(".")[2]
        name = of(f"{service}.service.coordinator.", "coordinator.", f"{last}.0.0.10.in-addr.arpa.")
        return name, of("A", "SRV", "TXT", "PTR", "SOA")

    # --- the HTTP API -------------------------------------------------------------------------------------

    def rest(self) -> tuple[str, str, dict[str, str], bytes]:
        """Returns the method, the path, the headers and the body of a request."""
        of, key = self.one_of, self.key()
        path, folder = quote(key), quote(self.one_of(*FOLDERS, *SERVICES, b"/"))
        service, id = of("web", "db"), of("1", "2", "3")
        target, other = self.key().decode(), self.key().decode()
        condition = of("", "", "*", str(self.revision()))
        headers = {of("If-Match", "If-None-Match"): condition} if condition else {}
        reads = (
            f"/keys{path}?revision={self.revision()}",
            f"/range?prefix={folder}&revision={self.revision()}",
            f"/range?start={path}&limit=1",
            f"/children?path={folder}",
            f"/history?key={path}",
            f"/export?prefix={folder}",
            f"/export/summary?prefix={folder}",
            f"/search?prefix={folder}&text={of('1', 'port', 'web')}",
            f"/watch?prefix={folder}&wait=0&from={max(self.revision(), 2)}",
            f"/services/{service}",
            "/services",
            "/sessions",
            "/me",
            "/config",
            f"/config/{of('web', 'zoo')}",
            f"/config/{of('web', 'zoo')}/history",
            f"/config/web/merged?label={of('main', 'next')}",
            f"/spring/web/default/{of('main', 'next')}",
            f"/spring/{of('web', 'zoo')}-default.yml",
            "/webhooks",
            "/webhooks/bobs",
            "/flags",
            "/flags/new",
        )
        txn = {
            "compare": [{"key": target, "version": of(0, 1, 2), "is": of("=", "<")}],
            "then": [{"put": {"key": other, "value": "3"}}],
            "else": [{"range": {"prefix": of("/a/", other)}}],
        }
        copy = {"from": target, "to": other, "move": of(True, False)}
        line = {"key": other, "value": "4"}
        writes: tuple[tuple[str, str, Any], ...] = (
            ("PUT", f"/keys{path}", 1),
            ("DELETE", f"/keys{path}", None),
            ("POST", "/txn", txn),
            ("POST", "/copy", copy),
            ("POST", "/restore", {"key": target, "revision": self.revision(), "replaces": 0}),
            ("POST", f"/import?prefix={folder}&replace={of(0, 1)}", line),
            ("POST", f"/services/{service}/{id}/state", {"state": "up"}),
            ("DELETE", f"/services/{service}/{id}", None),
            ("DELETE", f"/sessions/{of(ANNS, BOBS)}", None),
            ("PATCH", "/webhooks/bobs", {"paused": of(True, False)}),
            ("PATCH", "/flags/new", {"state": "DISABLED"}),
            ("POST", f"/ofrep/v1/evaluate/flags{of('', '/new')}", {}),
        )
        if of(True, True, False):
            return "GET", of(*reads), headers, b""
        method, path, body = of(*writes)
        return method, path, headers, b"" if body is None else json.dumps(body).encode()
