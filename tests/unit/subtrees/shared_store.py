"""A member in which two teams have keys of every kind, and the history of these keys.

It knows the kind of a key from the name that it gave the key, and not from the table of the product.
"""

import asyncio
import contextlib
import itertools
import json
from typing import NamedTuple

from click.testing import CliRunner, Result

from coordctl.commands import root
from coordctl.permissions import needed_for
from coordinator.schemas.prover import Prover
from coordinator.state import commands as c
from coordinator.state.model import SYSTEM, Access, KeyValue, Permission
from coordinator.state.view import with_prefix
from coordinator.state.znodes.acls import OPEN
from coordinator_common import purposes
from tests.support.bus import Bus
from tests.support.hosting import listed
from tests.unit.access.teams import HASH, Teams, consul_definition, eureka_definition, running
from tests.unit.subtrees.in_process import InProcess
from tests.unit.subtrees.locks import ConsulLock, EtcdLock, Lock, NativeLock, ZooKeeperLock
from tests.zookeeper import messages

TEAMS = ("shop", "shop2")
"""One name begins like the other."""
AREAS = ("/{}/", "/zk/{}/", "/consul/{}/", "/config/{}/")
"""These have folders. Locks are in the folder `live`, and a schema applies in `b`."""
INSTANCES, LOCKS, FLAGS = "/services/{}/instances/", "/locks/{}/", "/flags/{}/"
MACHINES, WEBHOOKS = "/services/consul-nodes/instances/", "/system/webhooks/definitions/"
SCHEMAS, RECORDS = "/system/schemas", "/system/consul/sessions/"
PRESENCE = "/presence"
"""The end of the keys that belong to sessions, but to no lock."""
BACKGROUND = (b"/system/deliveries/", b"/system/webhooks/progress/")
"""The member writes these keys at times of its own."""
GATEWAYS = listed(
    *("etcd", "HTTP API", "Consul clients", "ZooKeeper clients"),
    *("configuration", "quotas", "webhooks", "subtrees"),
)

View = dict[str, KeyValue]


class Content(NamedTuple):
    """What a copy keeps."""

    value: bytes
    flags: int
    acl: tuple
    owner: str


def content(kv: KeyValue | None) -> Content | None:
    if kv is None:
        return None
    return Content(kv.value, kv.flags, kv.znode.acl if kv.znode else OPEN, owner_of(kv))


def owner_of(kv: KeyValue) -> str:
    """Returns the user for whom a definition acts; empty for other keys."""
    key, author = kv.key.decode(), kv.stamp.author
    if key.startswith(WEBHOOKS) and author == SYSTEM:
        return json.loads(kv.value)["owner"]
    return author if key.startswith((MACHINES, WEBHOOKS)) or "/instances/owned-" in key else ""


def is_record(key: str) -> bool:
    return key.startswith(RECORDS)


def belongs_to(team: str, key: str) -> bool:
    return key.startswith(tuple(each.format(team) for each in (*AREAS, INSTANCES, LOCKS, FLAGS)))


def changed(old: View, new: View) -> set[str]:
    return {key for key in old.keys() | new.keys() if old.get(key) != new.get(key)}


class SharedStore(Teams):
    """Each team has only the rights of `--app` and `--machine` for its name."""

    gateways, consul_prefix = GATEWAYS, "/consul/"

    def __init__(self, bus) -> None:
        super().__init__(bus)
        self.numbers = itertools.count(1)
        self.locks: list[Lock] = []
        for team, behavior in zip(TEAMS, ("release", "delete"), strict=True):
            self.locks += [
                NativeLock(self, team, f"/locks/{team}"),
                EtcdLock(self, team, f"/{team}/live/lock"),
                ZooKeeperLock(self, team, f"/zk/{team}/live/lock"),
                ConsulLock(self, team, f"/consul/{team}/live/{behavior}", behavior),
            ]

    async def add_users(self) -> None:
        await self.change(c.AddUser("root", HASH), c.GrantRole("root", "root"))
        for team in TEAMS:
            await self.change(c.AddUser(team, HASH), c.AddRole(team), c.GrantRole(team, team))
            for each in (*needed_for(purposes.APP, team), *needed_for(purposes.MACHINE, team)):
                permission = Permission(each.key, each.range_end or None, Access[each.access.name])
                await self.change(c.GrantPermission(team, permission))
        await self.change(c.EnableAuth(b"s" * 32))

    @property
    def revision(self) -> int:
        return self.node.state.revision

    def view(self, revision: int = 0) -> View:
        found = self.node.state.range(c.Range(with_prefix(b""), revision)).kvs
        return {kv.key.decode(): kv for kv in found if not kv.key.startswith(BACKGROUND)}

    def changes_after(self, revision: int) -> dict[int, set[str]]:
        """Returns the keys that each later revision has changed."""
        views = itertools.pairwise(map(self.view, range(revision, self.revision + 1)))
        found = enumerate(itertools.starmap(changed, views), revision + 1)
        return {number: keys for number, keys in found if keys}

    async def ctl(self, user: str, *words: str) -> Result:
        shared = ["--endpoints", self.endpoint, "--timeout", "60", "--user", f"{user}:secret"]
        runner = CliRunner(catch_exceptions=False)
        done = await asyncio.to_thread(runner.invoke, root, [*shared, *words])
        print(f"{user}: coordctl", *words, f"-> {done.exit_code}\n{done.output}")
        return done

    async def put(self, user, key, value, session=0) -> None:
        """Writes a key, and fails if that is refused."""
        await self.do(user, "PUT", f"/api/v1/keys{key}?session={session}", value)

    def keys_of(self, team: str) -> list[str]:
        """Returns the keys that `write` knows for a team."""
        names = ("a/x.json", "a/y.json", "b/x.json", "b/z.json", "live/y.json")
        return [
            *(area.format(team) + name for area in AREAS for name in names),
            *(INSTANCES.format(team) + name for name in ("tagged", "owned-alias", "owned-eureka")),
            FLAGS.format(team) + "new",
            MACHINES + team,
        ]

    async def write(self, team: str, key: str) -> None:
        """Gives a key a value that no key has had."""
        number = next(self.numbers)
        instance = {"address": "127.0.0.1", "port": number}
        value = {
            "tagged": instance | {"tags": ["alias", "eureka"]},
            "owned-alias": instance | {"checks": {"c": {"kind": "alias", "node": team, "id": "a"}}},
            "owned-eureka": eureka_definition(team) | instance,
            "new": {"variants": {"a": number}, "defaultVariant": "a"},
            team: consul_definition("", team, external=True) | instance,
        }.get(key.rpartition("/")[2], {"fits" if "/b/" in key or number % 2 else "other": number})
        if key.startswith("/consul/"):
            await self.do(team, "PUT", f"/v1/kv{key.removeprefix('/consul')}?flags={number}", value)
        else:
            await self.put(team, key, value)

    async def fill(self) -> None:
        """Writes the keys that are missing."""
        view = self.view()
        for team in TEAMS:
            for key in self.keys_of(team):
                if key not in view:
                    await self.write(team, key)
            for key, value in {
                f"{SCHEMAS}/config/{team}/b/x.json": {"required": ["fits"]},
                f"/system/quotas/users/{team}": {"sessions": 1000},
                "/system/revoked/AB": b"",
            }.items():
                if key not in view:
                    await self.put("root", key, value)
            if f"/zk/{team}/a/protected" not in view:
                talk, acl = await self.talk(team), [(31, b"ip", b"127.0.0.1")]
                await talk.do(messages.create(f"/{team}/a/protected".encode(), b"p", acl=acl))
            if not any(k.startswith(WEBHOOKS) and owner_of(v) == team for k, v in view.items()):
                hook = {"url": f"http://127.0.0.1:{self.hosted.port}/", "key": f"/{team}/unused"}
                await self.do(team, "POST", "/api/v1/webhooks", hook)
        for lock in self.locks:
            key = lock.path.replace("/live/lock", f"/b{PRESENCE}")
            if isinstance(lock, EtcdLock | ZooKeeperLock):
                await self.put(lock.user, key, b"here", lock.sessions[-1])

    def violates_schema(self, key: str, value: bytes) -> bool:
        schema = self.node.state.get((SCHEMAS + key).encode())
        return schema is not None and "fits" not in json.loads(value)


@contextlib.asynccontextmanager
async def shared_store():
    async with Bus("a", prove=Prover(InProcess()).prove) as bus, running(SharedStore(bus)) as store:
        yield store
