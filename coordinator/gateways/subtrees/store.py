"""Which keys are znodes or Consul's, and the state as the cluster itself sees it."""

from __future__ import annotations

from coordinator.access.user_node import UserNode
from coordinator.gateways.consul.settings import ConsulSettings
from coordinator.gateways.interface import Host
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.node.interface import State
from coordinator.node.serving.znode_writes import mount
from coordinator.state.commands import Range, Selector
from coordinator.state.consul.sessions import record_in, record_key
from coordinator.state.model import RESTORING_VERSION, SYSTEM, KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator.state.znodes.paths import is_path


class Store:
    """For `Host.shared`. It checks no rights: the parent of a user's keys may be none of them."""

    def __init__(self, host: Host) -> None:
        self._node = host.acting_as(SYSTEM).node
        self._setting = host.settings.of(ZooKeeperSettings).zookeeper_prefix.encode()
        self.consul_prefix = host.settings.of(ConsulSettings).consul_prefix.encode()

    @property
    def state(self) -> State:
        return self._node.state

    @property
    def znode_prefix(self) -> bytes:
        """That of the tree of znodes, or the one at which it will be mounted."""
        return self.state.znodes.prefix or self._setting

    def path_of(self, key: bytes) -> bytes | None:
        """Returns the path that a key has as a znode; None if it can't be one."""
        prefix = self.znode_prefix
        return path if key.startswith(prefix) and is_path(path := key[len(prefix) :]) else None

    def znode_of_folder(self, folder: bytes) -> bytes:
        """Returns the key of the znode whose children are in a folder."""
        return folder if folder[:-1] == self.znode_prefix else folder[:-1]

    def has_children(self, key: bytes, revision: int) -> bool:
        """Returns whether there were keys below a key."""
        found = self.state.range(Range(with_prefix(key + b"/"), revision, 1), counted=False)
        return isinstance(found, RangeResult) and bool(found.kvs)

    def outlives_session(self, kv: KeyValue, revision: int = 0) -> bool:
        """Returns whether a key was locked by a session of Consul that releases its keys. `revision` 0: now."""
        if not (kv.session and kv.lock_index):
            return False
        found = self.state.range(Range(Selector(record_key(kv.session)), revision))
        records = found.kvs if isinstance(found, RangeResult) else ()
        return any(not record_in(each).deletes for each in records)

    async def mount(self, user: UserNode) -> None:
        """Mounts the tree, as the first client of ZooKeeper's protocol does. Raises RequestError."""
        if not self.state.znodes.prefix and self.state.version >= RESTORING_VERSION:
            await mount(self._node, self._setting, user.timing.deadline())
