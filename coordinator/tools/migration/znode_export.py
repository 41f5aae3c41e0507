"""Writes znodes into a ZooKeeper, using only standard client requests."""

import secrets
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from kazoo.security import ANYONE_ID_UNSAFE, Permissions

from coordinator.tools.migration.ensemble import Ensemble, Hidden, Znode
from coordinator.tools.migration.systems import Refused, Step
from coordinator.tools.migration.znodes import created_below

SEQUENCE_GAP_MAX = 1_000_000
"""The most by which an export raises the counter that numbers a znode's sequential children.

Clients can't set this counter, so each increment requires creating and deleting a child.
"""
MULTI_SIZE_BYTES_MAX = 256 * 1024
OVERHEAD_BYTES = 64
"""The estimated size of a request or operation, excluding its path, its data and the ids in its ACL."""


class Exporter:
    """Writes znodes into a real ZooKeeper. Implements `znodes.Writer`."""

    lost: tuple[str, ...] = ("ctime", "mtime", "version", "aversion", "cversion")
    blind_spots = (
        "zxids, versions, times, sessions, and whether a znode is a container or has a TTL"
    )

    def __init__(self, target: Ensemble) -> None:
        self._target = target

    def space(self) -> None:
        return None

    def _same_owner(self, wanted: Znode, found: Znode) -> bool:
        owner = self._target.session if wanted.stat.ephemeralOwner else 0
        return bool(found.stat.ephemeralOwner == owner)

    def plan(self, step: Step, path: str, wanted: Znode, found: Znode | None) -> bool:
        gap = created_below(wanted.stat) - (0 if found is None else created_below(found.stat))
        if gap > SEQUENCE_GAP_MAX + wanted.stat.numChildren:
            step.loss, gap = "its sequence number is too far ahead to be kept", 0
        if found is None or gap > 0 or not self._same_owner(wanted, found):
            return False
        return found.acl == wanted.acl and _same_data(path, wanted, found)

    def write(self, znodes: Sequence[tuple[str, Znode]]) -> Iterator[Refused | None]:
        refusals = [_refusal_of(self._put, *each) for each in znodes]
        # Adjust the sequence numbers last, because creating a child also raises its parent's sequence number.
        for refusal, each in zip(refusals, znodes, strict=True):
            yield refusal or _refusal_of(self._raise_sequence, *each)

    def _put(self, path: str, wanted: Znode) -> None:
        target, client = self._target, self._target.client
        (found,) = target.read([path])
        if isinstance(found, Hidden):
            raise Refused(found.why)
        if found is not None and not self._same_owner(wanted, found):
            target.result(client.delete_async(path))
            found = None
        size = OVERHEAD_BYTES + len(path.encode()) + len(wanted.data or b"")
        send = partial(target.unless_too_large, size, "jute.maxbuffer")
        if found is None:
            ephemeral = bool(wanted.stat.ephemeralOwner)
            send(partial(client.create_async, path, wanted.data, wanted.acl, ephemeral))
            return
        # No request sets both data and ACL. If the new ACL takes read access away from some users, set it first, so
        # that those users never see the new data.
        readers = _readers(wanted)
        narrows = ANYONE_ID_UNSAFE not in readers and not _readers(found) <= readers
        if narrows:
            target.result(client.set_acls_async(path, wanted.acl))
        if not _same_data(path, wanted, found):
            send(partial(client.set_async, path, wanted.data))
        if found.acl != wanted.acl and not narrows:
            target.result(client.set_acls_async(path, wanted.acl))

    def _raise_sequence(self, path: str, wanted: Znode) -> None:
        target, least = self._target, created_below(wanted.stat)
        stat = target.result(target.client.exists_async(path)) if least else None
        gap = 0 if stat is None else least - created_below(stat)
        child = f"{path.rstrip('/')}/{secrets.token_hex(8)}"
        at_once = max(MULTI_SIZE_BYTES_MAX // (2 * (OVERHEAD_BYTES + len(child.encode()))), 1)
        while 0 < gap <= SEQUENCE_GAP_MAX:
            multi = target.client.transaction()
            for _ in range(min(gap, at_once)):
                multi.create(child)
                multi.delete(child)
            if any(isinstance(each, Exception) for each in target.result(multi.commit_async())):
                raise Refused(f"{target.name} refuses the children that raise its sequence number")
            gap -= at_once


def _refusal_of(work: Callable[[str, Znode], None], path: str, znode: Znode) -> Refused | None:
    try:
        work(path, znode)
    except Refused as refusal:
        return refusal
    return None


def _readers(znode: Znode) -> set[object]:
    return {each.id for each in znode.acl if each.perms & Permissions.READ}


def _same_data(path: str, one: Znode, other: Znode) -> bool:
    return one.data == other.data or (path == "/" and not (one.data or other.data))
