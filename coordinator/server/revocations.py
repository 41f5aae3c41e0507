"""Watches the keys that list revoked certificates, and makes sure that no revocation is ever lost.

A node also stores the revocations in its data folder. So it refuses the certificates even before it has read its log.
It also rewrites a revocation's key if the key has disappeared, for example because all keys were deleted or an older
backup was restored.
"""

import asyncio
from pathlib import Path
from typing import NoReturn

import structlog

from coordinator.certificates.revoked_by_cluster import RevokedByCluster, read_remembered, remember
from coordinator.errors import RequestError
from coordinator.node.interface import Node
from coordinator.serving.feed import follow_prefix
from coordinator.state.commands import Put, Range, Write
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator_common.certificates.revoked import ID, REVOCATIONS_MAX, ROOT

NOTE_BYTES_MAX = 256
RETRY_S = 1.0

log = structlog.get_logger()


class RevocationKeeper:
    """Enforces and preserves revocations. Its tasks `follow` and `keep` run for as long as the node does."""

    def __init__(self, node: Node, data_dir: Path, revoked: RevokedByCluster) -> None:
        """`node` must be allowed to read and write all keys. Raises ConfigError."""
        self.revision = 0
        """Every certificate that was revoked up to this revision is refused, and remembered on disk."""
        self._node = node
        self._data_dir = data_dir
        self._revoked = revoked
        self._remembered = read_remembered(data_dir)
        self._saved_count = len(self._remembered)
        self._stored: set[str] = set()
        self._read_revision = 0
        self._changed = asyncio.Event()
        revoked.update(self._remembered)

    async def follow(self) -> NoReturn:
        """Refuses certificates as soon as their revocations are applied, without waiting for disk or leader."""
        with follow_prefix(self._node, with_prefix(ROOT)) as follower:
            while True:
                await follower.changed()
                self._read()
                self._changed.set()

    def _read(self) -> None:
        state = self._node.state
        found = state.range(Range(with_prefix(ROOT), limit=REVOCATIONS_MAX), counted=False)
        assert isinstance(found, RangeResult)
        notes = {kv.key.removeprefix(ROOT).decode("latin-1"): kv.value for kv in found.kvs}
        self._stored = set(notes)
        new = sorted(filter(ID.fullmatch, notes.keys() - self._remembered.keys()))
        room = max(0, REVOCATIONS_MAX - len(self._remembered))
        for id in new[:room]:
            self._remembered[id] = notes[id][:NOTE_BYTES_MAX].decode(errors="ignore")
        if new[:room]:
            log.info("certificates are revoked", count=len(new[:room]), first=new[0])
        if found.more or new[room:]:
            log.warning(
                "too many certificates are revoked: some are not refused", limit=REVOCATIONS_MAX
            )
        else:
            self._read_revision = state.revision
        self._revoked.update(self._remembered)

    async def keep(self) -> NoReturn:
        """Saves new revocations to the data folder, and recreates revocation keys that are missing from the store."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            # Try both steps even if one fails: the disk may be full, or the leader may be gone.
            if not all([await self._save(), await self._write_missing()]):
                await asyncio.sleep(RETRY_S)
                self._changed.set()

    async def _save(self) -> bool:
        revision, remembered = self._read_revision, dict(self._remembered)
        if len(remembered) != self._saved_count:
            try:
                await asyncio.to_thread(remember, self._data_dir, remembered)
            except OSError as error:
                log.warning("can't save the revoked certificates", error=str(error))
                return False
        self.revision, self._saved_count = revision, len(remembered)
        return True

    async def _write_missing(self) -> bool:
        node = self._node
        try:
            if missing := sorted(self._remembered.keys() - self._stored):
                # Catch up with the leader first, because the keys may exist in writes that this node has not applied
                # yet.
                await node.read(local=False, min_revision=0, deadline=node.timing.deadline())
            for id in missing:
                if node.state.get(key := ROOT + id.encode()) is None:
                    put = Put(key, self._remembered[id].encode())
                    await node.propose(Write(put), node.timing.deadline())
        except RequestError:
            return False
        return True
