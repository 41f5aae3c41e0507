"""Opens a cluster session for each ZooKeeper client, and renews the sessions of all connections together."""

import asyncio
import hashlib
import hmac
import secrets

import structlog

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, Status
from coordinator.gateways.zookeeper import replies
from coordinator.gateways.zookeeper.client import Client
from coordinator.gateways.zookeeper.protocol import PASSWORD_SIZE_BYTES
from coordinator.gateways.zookeeper.requests import Connect
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.node.serving.znode_writes import ZnodeWriter, mount
from coordinator.serving.client_sessions import close_session, new_session_id, open_session
from coordinator.state.former_sessions import find_successor
from coordinator.state.model import is_system, session_id
from coordinator.thresholds import PROMISE_SHARE
from coordinator_common import session_marks

PASSWORD_HASH = session_marks.ZOOKEEPER_PASSWORD

RENEW_AFTER = 1 / 6
"""The fraction of its timeout after which a session is renewed. Idle clients ping after a third of the timeout."""
RENEWAL_PAUSE_S = 0.1
"""How long session renewals are collected before they are sent to the leader in one message."""
ATTEMPT_S = 2.0
"""How long a renewal or a new connection waits for a leader."""

log = structlog.get_logger()


class Expired(Exception):
    """The session of a client has ended, or its password is wrong."""


class Sessions:
    """The sessions that are attached to connections of this node."""

    def __init__(self, node: UserNode, settings: ZooKeeperSettings) -> None:
        """`node` acts as the system user, which has all rights."""
        self._node = node
        self._prefix = settings.zookeeper_prefix.encode()
        least, most = node.limits.session_ttl_ms_min, node.limits.session_ttl_ms_max
        self.timeout_ms_min = min(max(settings.zookeeper_session_timeout_ms_min, least), most)
        self.timeout_ms_max = min(max(settings.zookeeper_session_timeout_ms_max, least), most)
        self._loop = asyncio.get_running_loop()
        self._mounted = False
        self._attached: dict[int, Client] = {}
        self._due: dict[Client, None] = {}
        self._wake = asyncio.Event()

    # --- beginning and end ----------------------------------------------------------------------------

    async def greet(self, client: Client, request: Connect) -> bytes:
        """Answers a connect request with a new or resumed session. Raises Expired and RequestError."""
        timeout_ms = min(max(request.timeout_ms, self.timeout_ms_min), self.timeout_ms_max)
        client.read_only = bool(request.read_only and self._node.freshness.problem)
        if not client.read_only:
            self._node.freshness.require()
        client.resumes = request.session != 0
        deadline = self._loop.time() + ATTEMPT_S
        if client.resumes:
            id, password = session_id(request.session), request.password
            timeout_ms = await self._verify(id, password, client.read_only, deadline)
        else:
            id, password = new_session_id(), secrets.token_bytes(PASSWORD_SIZE_BYTES)
        if request.last_zxid > self._node.state.revision:
            await self._node.read(local=client.read_only, min_revision=0, deadline=deadline)
            if request.last_zxid > self._node.state.revision:
                raise _refusal("ZXID_AHEAD", "the client has seen a newer zxid than this node")
        client.session, client.password, client.timeout_s = id, password, timeout_ms / 1000
        await self.attach(client)
        read_only = None if request.read_only is None else client.read_only
        return replies.connected(timeout_ms, id, password, read_only)

    async def _verify(self, id: int, password: bytes, local: bool, deadline: float) -> int:
        """Checks the password of a session, and returns the session's timeout. Raises Expired and RequestError."""
        if self._node.state.session(id) is None:
            if local:
                raise _refusal("NO_LEADER", "without a majority, an unknown session may exist")
            await self._node.read(local=False, min_revision=0, deadline=deadline)
        session = self._node.state.session(id) or find_successor(self._node.state.session, id)
        stored = "" if session is None else dict(session.metadata).get(PASSWORD_HASH, "")
        if session is None or not hmac.compare_digest(stored.encode(), _hash(password).encode()):
            raise Expired
        if is_system(session):
            # A restore has moved the client's ephemeral znodes to this session. They must be gone before the client
            # hears of its expiry, because recipes take a znode that they find under their own name for their own.
            await close_session(self._node, session.id, deadline)
            raise Expired
        return session.ttl_ms

    async def attach(self, client: Client) -> None:
        """Opens a client's session in the cluster, or moves it to this connection. Raises Expired and RequestError.

        Does nothing until the client is authenticated. Anonymous clients must not write to the Raft log, but in
        ZooKeeper's protocol a client logs in only after it has got a session id. So the id is handed out first, and the
        session is opened after the login.
        """
        if client.writer is not None or client.read_only or not client.caller.known:
            return
        began = self._loop.time()
        node, deadline = client.caller.node, began + max(ATTEMPT_S, client.timeout_s / 3)
        await self._mount(deadline)
        if client.resumes:
            (renewal,) = await self._node.keep_alive([client.session], deadline)
            if not renewal.ttl_ms:
                raise Expired
            client.writer = await ZnodeWriter.resume(node, client.session, deadline)
        else:
            metadata = {PASSWORD_HASH: _hash(client.password)}
            ttl_ms = round(client.timeout_s * 1000)
            await open_session(node, ttl_ms, metadata, deadline, id=client.session)
            client.writer = ZnodeWriter(client.session)
        client.renewed_at = began
        if (former := self._attached.get(client.session)) is not None:
            former.link.abort("session_moved")
        self._attached[client.session] = client

    async def _mount(self, deadline: float) -> None:
        if self._mounted:
            return
        if self._node.state.znodes.prefix != self._prefix:
            await mount(self._node, self._prefix, deadline)
        self._mounted = True
        if (prefix := self._node.state.znodes.prefix) != self._prefix:
            log.warning(
                "zookeeper_prefix is ignored, as there are znodes below another one",
                prefix=prefix.decode(errors="replace"),
            )

    async def close(self, client: Client) -> bytes:
        """Ends the session of a client. Raises RequestError."""
        if client.writer is not None:
            self.detach(client)
            deadline = client.deadline(self._loop.time())
            await close_session(client.caller.node, client.session, deadline)
        return b""

    def detach(self, client: Client) -> None:
        """Stops renewing the session of a client. Idempotent."""
        if client.writer is not None:
            client.writer.close()
            client.writer = None
        if client.renewal_timer is not None:
            client.renewal_timer.cancel()
        self._due.pop(client, None)
        if self._attached.get(client.session) is client:
            del self._attached[client.session]

    # --- renewals -------------------------------------------------------------------------------------

    def touch(self, client: Client, now: float) -> None:
        """Schedules a renewal of the session of a client that has just shown activity."""
        if client.renewal_planned or client.writer is None:
            return
        client.renewal_planned = True
        at = client.renewed_at + client.timeout_s * RENEW_AFTER
        if at <= now:
            self._queue(client)
        else:
            client.renewal_timer = self._loop.call_at(at, self._queue, client)

    def _queue(self, client: Client) -> None:
        client.renewal_due_since = client.renewal_due_since or self._loop.time()
        self._due[client] = None
        self._wake.set()

    async def renew(self) -> None:
        """Sends renewals to the leader, for ever."""
        pause_s = min(RENEWAL_PAUSE_S, self.timeout_ms_min / 1000 / 20)
        while True:
            await self._wake.wait()
            clients = list(self._due)[: self._node.limits.keep_alive_ids_max]
            for client in clients:
                client.renewal_planned = False
                del self._due[client]
            if not self._due:
                self._wake.clear()
            await self._renew(clients)
            await asyncio.sleep(pause_s)

    async def _renew(self, clients: list[Client]) -> None:
        began = self._loop.time()
        try:
            ids = [client.session for client in clients]
            renewals = await self._node.keep_alive(ids, began + ATTEMPT_S)
        except RequestError:
            for client in clients:
                if client.writer is not None:
                    self._queue(client)
            return
        for client, renewal in zip(clients, renewals, strict=True):
            if client.writer is None:
                continue
            if renewal.ttl_ms:
                client.renewed_at, client.renewal_due_since = began, 0.0
                client.link.renewed()
            else:
                client.link.abort("session_ended")

    def objection(self, client: Client, now: float) -> str:
        """Returns why a client must be disconnected because of its session, or an empty string if it may stay."""
        if client.read_only:
            return "" if self._node.freshness.problem else "majority_is_back"
        if client.writer is not None and self._node.state.session(client.session) is None:
            return "session_ended"
        # Disconnect a client whose renewals have gone unconfirmed for too long. It then learns that its session is in
        # danger before the leader can end the session.
        if (
            client.renewal_due_since
            and now - client.renewal_due_since > client.timeout_s * RENEW_AFTER
            and now - client.renewed_at > client.timeout_s * PROMISE_SHARE
        ):
            return "no_leader"
        return ""


def _hash(password: bytes) -> str:
    return hashlib.sha256(password).hexdigest()


def _refusal(reason: str, message: str) -> RequestError:
    return RequestError(Status.UNAVAILABLE, reason, message)
