"""A lock in each protocol, used as the clients of that protocol use it."""

import itertools
from abc import ABC, abstractmethod

from coordinator.gateways.consul.session_ids import session_in, uuid_of
from coordinator.gateways.etcd.pb import concurrency_pb2, lease_pb2
from coordinator.gateways.zookeeper.jute import Reader
from coordinator.gateways.zookeeper.protocol import Op
from coordinator.state.commands import Range
from coordinator.state.view import with_prefix
from tests.unit.access.teams import Teams
from tests.zookeeper import messages

TTL_S = 3600
EPHEMERAL_SEQUENTIAL = 3


class Lock(ABC):
    """A lock that one session of a team passes on to the next. `path` is its key, or the parent of its keys."""

    def __init__(self, teams: Teams, user: str, path: str) -> None:
        self.teams, self.user, self.path = teams, user, path
        self.sessions: list[int] = []
        """The open sessions. The last one holds the lock."""
        self.key = ""
        self.numbers = itertools.count()

    async def pass_on(self) -> None:
        """Releases the lock, and takes it in a new session. The former holder's session stays open."""
        state = self.teams.node.state
        if self.sessions and (kv := state.get(self.key.encode())) and kv.session:
            await self.release(self.sessions[-1])
        others = state.range(Range(with_prefix(f"{self.path}/".encode()))).kvs
        assert not others, f"the released lock is blocked by {others[0].key}"
        self.sessions.append(await self.open())
        self.key = await self.take(self.sessions[-1])

    async def close_former_sessions(self) -> None:
        while len(self.sessions) > 1:
            await self.close(session := self.sessions.pop(0))
            assert not self.teams.node.state.session(session), f"a session of {self.path} stays"

    async def http(self, method: str, path: str, body=None):
        return (await self.teams.do(self.user, method, path, body)).json

    @abstractmethod
    async def open(self) -> int:
        """Returns a new session."""

    @abstractmethod
    async def take(self, session: int) -> str:
        """Returns the key by which the session holds the lock."""

    @abstractmethod
    async def release(self, session: int) -> None:
        """Frees the lock."""

    @abstractmethod
    async def close(self, session: int) -> None:
        """Ends a session."""


class NativeLock(Lock):
    async def open(self):
        return int((await self.http("POST", "/api/v1/sessions", {"ttl_s": TTL_S}))["session"])

    async def take(self, session):
        key = f"{self.path}/write-{next(self.numbers):016x}"
        await self.http("PUT", f"/api/v1/keys{key}?session={session}", b"holder")
        return key

    async def release(self, session):
        await self.http("DELETE", f"/api/v1/keys{self.key}")

    async def close(self, session):
        await self.http("DELETE", f"/api/v1/sessions/{session}")


class EtcdLock(Lock):
    async def open(self):
        request = lease_pb2.LeaseGrantRequest(TTL=TTL_S)
        reply = await self.teams.call(self.user, "etcdserverpb.Lease/LeaseGrant", request)
        return lease_pb2.LeaseGrantResponse.FromString(reply).ID

    async def take(self, session):
        request = concurrency_pb2.LockRequest(name=self.path.encode(), lease=session)
        reply = await self.teams.call(self.user, "v3lockpb.Lock/Lock", request)
        return concurrency_pb2.LockResponse.FromString(reply).key.decode()

    async def release(self, session):
        request = concurrency_pb2.UnlockRequest(key=self.key.encode())
        await self.teams.call(self.user, "v3lockpb.Lock/Unlock", request)

    async def close(self, session):
        request = lease_pb2.LeaseRevokeRequest(ID=session)
        await self.teams.call(self.user, "etcdserverpb.Lease/LeaseRevoke", request)


class ZooKeeperLock(Lock):
    def talk(self, session):
        return next(each for each in self.teams.zookeeper.talks if each.session == session)

    async def open(self):
        return (await self.teams.talk(self.user)).session

    async def take(self, session):
        talk, path = self.talk(session), b""
        for name in self.path.encode().split(b"/")[2:]:
            await talk.ask(messages.create(path := path + b"/" + name))
        own = (await talk.ask(messages.create(path + b"/lock-", b"", EPHEMERAL_SEQUENTIAL))).data
        children = await talk.ask(messages.read(Op.GET_CHILDREN, path))
        assert Reader(children.body).int32() == 1, children
        return f"/zk{own.decode()}"

    async def release(self, session):
        await self.talk(session).do(messages.delete(self.key.removeprefix("/zk").encode()))

    async def close(self, session):
        await self.talk(session).do((Op.CLOSE_SESSION, b""))


class ConsulLock(Lock):
    def __init__(self, teams: Teams, user: str, path: str, behavior: str) -> None:
        super().__init__(teams, user, path)
        self.behavior = behavior

    async def open(self):
        wanted = {"LockDelay": "0s", "Behavior": self.behavior}
        return session_in((await self.http("PUT", "/v1/session/create", wanted))["ID"])

    async def write(self, verb, session):
        path = f"/v1/kv{self.path.removeprefix('/consul')}?{verb}={uuid_of(session)}"
        done = await self.http("PUT", path, b"%d" % next(self.numbers))
        assert done is True, f"can't {verb} {self.path}"

    async def take(self, session):
        await self.write("acquire", session)
        return self.path

    async def release(self, session):
        await self.write("release", session)

    async def close(self, session):
        await self.http("PUT", f"/v1/session/destroy/{uuid_of(session)}")
