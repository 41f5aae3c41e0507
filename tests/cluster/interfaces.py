"""Writes keys through every interface of a cluster, and reads them as each interface's clients see them."""

import base64
import contextlib
import itertools
import random
from typing import NamedTuple

import httpx
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError, NodeExistsError, NoNodeError
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from coordinator_client import connect
from tests.cluster.harness import Cluster

WAIT_S = 60
BUSY = "/busy/"
"""A prefix whose keys are written all the time, and which `Interfaces.view` therefore leaves out."""
PRIVATE = [make_digest_acl("owner", "x", all=True)]
PUBLISHED = [*PRIVATE, make_acl("world", "anyone", read=True)]
NAMES = ("a", "b", "a/1", "a/2", "a/1/deep", "a-b", "a.b", "c d", "ü", "z/z/z")
EUREKA = {
    "app": "SHOP",
    "hostName": "localhost",
    "ipAddr": "127.0.0.1",
    "dataCenterInfo": {"name": "MyOwn"},
    "leaseInfo": {"durationInSecs": 3600},
}


class Content(NamedTuple):
    """The attributes of a key that a copy must preserve."""

    value: bytes
    flags: int | None
    """The key's Consul flags, or None if they are unknown because Consul's clients don't see the key."""
    acl: tuple


class Seen(NamedTuple):
    """A version of a key."""

    content: Content
    session: int
    revision: int


View = dict[str, Seen]


class Interfaces(contextlib.ExitStack):
    """Clients for all interfaces of a cluster.

    Values that begin with `secret` are written only to private znodes. Names that begin with `hidden` are created only
    below private znodes.
    """

    def __init__(self, cluster: Cluster, chance: random.Random) -> None:
        super().__init__()
        self._chance, self._numbers = chance, itertools.count()
        self._addresses = cluster.nodes[0].addresses
        self.client = self.enter_context(connect(cluster.endpoints, timeout_s=WAIT_S))
        self._http = self.enter_context(httpx.Client(timeout=WAIT_S, trust_env=False))
        self.owner = self._zookeeper([("digest", "owner:x")])
        self._stranger = self._zookeeper([])
        self._session = None
        self.callback(self.end_session)

    def _zookeeper(self, auth: list) -> KazooClient:
        client = KazooClient(self._addresses["zookeeper"], WAIT_S, auth_data=auth)
        client.start(WAIT_S)
        self.callback(client.close)
        self.callback(client.stop)
        return client

    def _ask(self, port: str, method: str, path: str, **options) -> httpx.Response:
        reply = self._http.request(method, f"http://{self._addresses[port]}{path}", **options)
        assert reply.is_success or (method, reply.status_code) == ("GET", 404), reply.text
        return reply

    # --- writing --------------------------------------------------------------------------------

    def value(self, kind: bytes = b"public") -> bytes:
        """Returns a value that no other write has."""
        return b"%s %d%s" % (
            kind,
            next(self._numbers),
            self._chance.choice((b"", b"\n", b"\xff\0")),
        )

    def register(self) -> None:
        """Registers service instances. The tests never ask a tool to change their keys."""
        self._ask("eureka", "POST", "/eureka/apps/SHOP", json={"instance": EUREKA})
        self._ask("consul", "PUT", "/v1/agent/service/register", json={"Name": "db", "Port": 1})
        self.enter_context(self.client.register("web", address="10.0.0.1", port=80, ttl_s=3600))

    def put(self, key: str) -> None:
        """Writes a key through an interface that is chosen at random from the interfaces that can reach the key."""
        value = self.value()
        ways = ["native", "etcd", "http", *["consul"] * 6 * key.startswith("/consul/")]
        match self._chance.choice(ways):
            case "native":
                self.client.put(key, value)
            case "etcd":
                fields = {"key": key.encode(), "value": value}
                body = {name: base64.b64encode(each).decode() for name, each in fields.items()}
                self._ask("client", "POST", "/v3/kv/put", json=body)
            case "http":
                self._ask("client", "PUT", "/api/v1/key", params={"name": key}, content=value)
            case "consul":
                flags = {"flags": self._chance.choice((0, 42, 2**64 - 1))}
                path = key.replace("/consul/", "/v1/kv/")
                self._ask("consul", "PUT", path, params=flags, content=value)

    def fill(self, prefix: str, *, sessions: bool = True) -> None:
        """Writes a dozen keys of all kinds below a prefix."""
        chance, path = self._chance, prefix.removeprefix("/zk")
        for name in chance.sample(NAMES, 8):
            if path == prefix or chance.random() < 0.3:
                self.put(prefix + name)
            else:
                acl = chance.choice((PRIVATE, PUBLISHED, OPEN_ACL_UNSAFE))
                self._create(
                    path + name, self.value(b"secret" if acl is PRIVATE else b"public"), acl
                )
        if path != prefix:
            self._create(f"{path}vault", None, PRIVATE)
            for _ in range(3):
                last = self._create(f"{path}vault/hidden-", self.value(), PUBLISHED, sequence=True)
            self.owner.set(last, self.value())
            self._create(f"{path}vault/hidden", self.value(), OPEN_ACL_UNSAFE)
            if sessions:
                self._create(f"{path}alive", self.value(b"secret"), PRIVATE, ephemeral=True)
        if sessions:
            self._session = self._session or self.client.session(ttl_s=3600).open()
            self.client.put(f"{prefix}leased", self.value(), session=self._session)

    def _create(self, path: str, value: bytes | None, acl: list, **kind: bool) -> str:
        self.owner.sync("/")
        self.owner.ensure_path(path.rpartition("/")[0])
        with contextlib.suppress(NodeExistsError):
            return self.owner.create(path, value, acl, **kind)
        return path

    def end_session(self) -> None:
        if self._session is not None:
            self._session.close()
            self._session = None

    # --- reading --------------------------------------------------------------------------------

    def znodes(self) -> dict[str, tuple]:
        """Returns the ACL and the stat of each znode, by its key. Some znodes have no key."""
        self.owner.sync("/")
        found, level = {}, ["/"]
        while level:
            asked = [
                (p, self.owner.get_acls_async(p), self.owner.get_children_async(p)) for p in level
            ]
            level = []
            for path, acl, children in asked:
                found[f"/zk{path}"] = acl.get(WAIT_S)
                level += [f"{path.rstrip('/')}/{name}" for name in children.get(WAIT_S)]
        return found

    def consul_entries(self) -> dict[str, dict]:
        reply = self._ask("consul", "GET", "/v1/kv/?recurse&consistent")
        return {f"/consul/{each['Key']}": each for each in reply.json()} if reply.is_success else {}

    def keys(self, revision: int = 0) -> list:
        found = self.client.range("", prefix=True, revision=revision).kvs
        return [kv for kv in found if not kv.name.startswith((BUSY, "/system/"))]

    def view(self) -> View:
        """Returns all keys. Nobody may change them meanwhile."""
        znodes, entries, view = self.znodes(), self.consul_entries(), {}
        for kv in self.keys():
            acl = znodes.get(kv.name, (OPEN_ACL_UNSAFE,))[0]
            flags = entries.get(kv.name, {}).get("Flags")
            content = Content(kv.value, flags, () if acl == OPEN_ACL_UNSAFE else tuple(acl))
            view[kv.name] = Seen(content, kv.session, kv.mod_revision)
        return view

    def leaks(self, view: View) -> list[str]:
        """Returns the keys whose secret values or hidden names are visible to a client without credentials."""
        self._stranger.sync("/")
        asked, found = [], []
        for key, seen in view.items():
            path = key.removeprefix("/zk")
            parent, _, name = path.rpartition("/")
            secret, hidden = seen.content.value.startswith(b"secret"), name.startswith("hidden")
            if path == key and (secret or hidden):
                found.append(key)
            elif secret:
                asked.append((key, self._stranger.get_async(path)))
            elif hidden:
                asked.append((key, self._stranger.get_children_async(parent)))
        for key, answer in asked:
            with contextlib.suppress(NoAuthError, NoNodeError):
                answer.get(WAIT_S)
                found.append(key)
        return found
