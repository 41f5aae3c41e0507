"""Opens the data folder of one member: locks it, checks who owns it, and recovers the journal and the snapshots.

The journal is the Raft log on disk, together with the term and the vote. The owner of a folder is the member that its
`identity.json` names.
"""

import errno
import fcntl
import logging
import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Literal

import msgspec

from coordinator.consensus import staging
from coordinator.consensus.disk import Disk, LocalDisk, replace_file
from coordinator.consensus.folder_ids import FolderIds
from coordinator.consensus.journal import Journal
from coordinator.consensus.json_format import check_format
from coordinator.consensus.member_set import MemberSet, member_set_of
from coordinator.consensus.recovery import FORKED, Recovery, check_not_forked
from coordinator.consensus.recovery import IDENTITY as IDENTITY
from coordinator.consensus.segments import PREFIX as JOURNAL_PREFIX
from coordinator.consensus.settings import EngineSettings
from coordinator.consensus.snapshots import Description, SnapshotStore
from coordinator.errors import ConfigError, CoordinatorError, DamageError, FatalError
from coordinator.settings.core import MIB

LOCK = "lock"
FOUNDED = "journal.founded"
"""An empty file that marks the data folders of a cluster's initial members.

Earlier releases neither write nor read this file. Restoring a snapshot into the folder removes the file, in every
release.
"""
_PASSING = (errno.EIO, errno.ENOSPC, errno.EDQUOT)
"""Disk errors that may be temporary, so that the next start may succeed."""
FORMAT_VERSION = 2

_log = logging.getLogger(__name__)


class Identity(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The content of `identity.json`: which member of which cluster owns the folder."""

    format: int
    cluster_key: int
    member_id: int
    name: str
    member_set: MemberSet = msgspec.field(name="configuration")
    """The members when the folder was created; the log contains the changes since."""
    reborn: Literal["", "restored", "forced"] = ""
    """How the cluster was created from an earlier cluster; empty if it was not.

    "restored" means that it was restored from a snapshot. "forced" means that it was created from the data of the last
    surviving member.
    """


class MemberFolder:
    """An opened and locked data folder."""

    def __init__(self, path: Path, disk: Disk | None = None) -> None:
        """Creates the folder if necessary, locks it, and completes an interrupted replacement of its content.

        If `disk` is given, it is used instead of the folder's real files, and nothing is created or locked. Raises
        ConfigError if the folder is in use or unusable, FatalError if the disk fails, and DamageError if the
        replacement can't be completed.
        """
        self.path = path
        self.disk: Disk = disk or LocalDisk(path, reserving=JOURNAL_PREFIX)
        self._lock = -1
        if disk is None:
            self._acquire()
        try:
            staging.finish(self.disk)
        except OSError as error:
            self.release()
            raise unusable(path, error) from error
        except BaseException:
            self.release()
            raise

    def _acquire(self) -> None:
        path = self.path
        try:
            _make_folder(path)
            self._lock = os.open(path / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            reason = error.strerror or str(error)
            raise ConfigError(f"can't use the data folder {path}: {reason}") from None
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            self.release()
            raise ConfigError(
                f"the data folder {path} is in use by another process: stop it, or name another folder"
            ) from None

    def release(self) -> None:
        """Unlocks the folder. Idempotent."""
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def check(self, identity: Identity) -> Identity | None:
        """Returns the identity that is stored in the folder, or None if the folder is new.

        Raises ConfigError if another member owns the folder, and DamageError if `identity.json` is damaged.
        """
        found = read_identity(self.path, self.disk)
        if found is None:
            return None
        if found.cluster_key != identity.cluster_key:
            raise ConfigError(
                f"the data folder {self.path} belongs to another cluster, of which this would be member "
                f"{found.name!r}: check the cluster token and the names of the members, or name another "
                "folder"
            )
        if (found.member_id, found.name) != (identity.member_id, identity.name):
            raise ConfigError(
                f"the data folder {self.path} belongs to member {found.name!r}, not "
                f"{identity.name!r}: name the folder of this member"
            )
        return found

    def claim(self, identity: Identity) -> None:
        """Stores the owner of a new folder, and creates the file `FOUNDED` for an initial member. Raises OSError."""
        if identity.member_id in identity.member_set.voters:
            replace_file(self.disk, FOUNDED, b"")
        write_identity(self.disk, identity)


def write_identity(disk: Disk, identity: Identity) -> None:
    """Stores the owner of a folder. Raises OSError."""
    replace_file(disk, IDENTITY, msgspec.json.encode(identity) + b"\n")


def _make_folder(path: Path) -> None:
    """Creates the folder and its missing parents. Each is synced at once, so that a power loss can't remove it."""
    missing = [folder for folder in (path, *path.parents) if not folder.exists()]
    for folder in reversed(missing):
        folder.mkdir(exist_ok=True, mode=0o700 if folder == path else 0o777)
        try:
            LocalDisk(folder.parent).sync_folder()
        except OSError:
            # Remove the unsynced folder, because the next start would assume that an existing folder is on disk.
            folder.rmdir()
            raise


def read_identity(path: Path, disk: Disk | None = None) -> Identity | None:
    """Returns the owner of a data folder, even if the folder is in use; None if it has no owner or does not exist.

    Raises ConfigError if the file can't be read, DamageError if it is damaged or in a newer format.
    """
    disk = disk or LocalDisk(path)
    try:
        waits = staging.activated(disk) and staging.PREFIX + IDENTITY in disk.names()
        content = disk.read(staging.PREFIX + IDENTITY if waits else IDENTITY)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError(f"can't read {path / IDENTITY}: {error.strerror}") from None
    try:
        version = check_format(str(path / IDENTITY), content, FORMAT_VERSION)
        if version != FORMAT_VERSION:
            raise ConfigError(
                f"the data folder {path} has format {version}; this program reads format {FORMAT_VERSION}"
            )
        return msgspec.json.decode(content, type=Identity)
    except (ValueError, RecursionError) as error:
        raise DamageError(f"{path / IDENTITY} can't be read: {error}") from None


def unusable(path: Path, error: OSError) -> CoordinatorError:
    """Returns the error for a folder that can't be used: FatalError if the next start may succeed, else ConfigError."""
    message = f"can't use the data folder {path}: {error}"
    return FatalError(message) if error.errno in _PASSING else ConfigError(message)


class Storage:
    """The data folder, the journal and the snapshots of one member."""

    def __init__(self, settings: EngineSettings, disk: Disk | None = None) -> None:
        """Locks and reads the data folder. If `disk` is given, it is read instead of the folder's real files.

        Raises ConfigError if the folder is in use, unusable or owned by another member, FatalError if the disk fails,
        and DamageError if the data is damaged. Raises HistoryForked if the member once stopped because its leader
        lacked entries that the member had committed.
        """
        self._folder = MemberFolder(settings.data_dir, disk)
        self._identity = Identity(
            FORMAT_VERSION,
            settings.cluster_key,
            settings.this.id,
            settings.this.name,
            member_set_of(settings.peers),
        )
        try:
            found = self._folder.check(self._identity)
            self._used_before = found is not None
            self.folder_ids = FolderIds(self._folder.disk, settings.cluster_key, new=found is None)
            if self._used_before:
                check_not_forked(self._folder.disk)
            self.recovery = recovery = Recovery(
                self._folder.disk,
                settings.segment_size_bytes,
                self.folder_ids.own,
                owned=self._used_before,
            )
            self.journal, self.snapshots = recovery.journal, recovery.snapshots
            self.newest = recovery.newest
            """The newest snapshot at the time the folder was opened."""
            self.history = recovery.member_sets((found or self._identity).member_set)
            self._accept_damage()
            recovery.repair()
            recovery.forget_failed_removals(self.history.newest.voters)
        except OSError as error:
            self._folder.release()
            raise unusable(settings.data_dir, error) from error
        except BaseException:
            self._folder.release()
            raise

    def _accept_damage(self) -> None:
        """Logs damage that does not prevent this member from starting.

        Raises DamageError if entries are lost and there is no other voter from which to get them again.
        """
        recovery = self.recovery
        if recovery.lost is not None:
            if not is_alone(self._identity.member_id, self.history.newest, self.folder_ids.members):
                _log.error(
                    "%s. This member neither leads nor serves until it has caught up from a leader",
                    recovery.loss(),
                )
            elif recovery.lacks_entries:
                raise recovery.loss()
            else:
                recovery.lost = None  # Only a vote was lost, which does not matter to a sole voter.
        if recovery.snapshot_damage is not None:
            _log.error(
                "%s. This member starts without that snapshot, as its journal has all entries: check its disk",
                recovery.snapshot_damage,
            )

    def note_fork(self, reason: str) -> None:
        """Records a fork of the history, so that this member refuses to start again. Raises OSError.

        A fork means that the leader lacks entries that this member has committed. The record is needed because a later
        leader may no longer be able to detect the fork.
        """
        replace_file(self._folder.disk, FORKED, reason.encode() + b"\n")

    def finish_recovery(self) -> None:
        """Syncs the recovered journal, then stores the ids of the members' data folders (`folder_ids`).

        In a new folder, the owner is stored too. Raises OSError.
        """
        self.journal.sync()
        self.folder_ids.store()
        if not self._used_before:
            self._folder.claim(self._identity)

    def release(self) -> None:
        """Closes the journal and unlocks the folder. Idempotent."""
        self.journal.close()
        self._folder.release()


def is_alone(member: int, member_set: MemberSet, met: Iterable[int]) -> bool:
    """Returns whether a member is certainly the only voter.

    `met` has the ids of all members that this member was ever connected to. If `member_set` lists one of them neither
    as a member nor as removed, then the entries that added that member are lost, and the result is False.
    """
    known = {each.id for each in member_set.members} | set(member_set.removed)
    return set(member_set.voters) == {member} and known.issuperset(met)


def partner_of(member: int, member_sets: Sequence[MemberSet], met: Iterable[int]) -> int | None:
    """Returns the other voter if the cluster certainly consists of two voters and no learner; otherwise None.

    `member_sets` has two member sets (Raft configurations): the newest committed one, and the newest one in the log.
    `met` has the ids of all members that this member was ever connected to.
    """
    known = {member, *met} - set(member_sets[0].removed)
    known.update(each.id for member_set in member_sets for each in member_set.members)
    if len(known) == 2 and all(set(each.voters) == known for each in member_sets):
        return min(known - {member})
    return None


def replace_content(
    disk: Disk,
    identity: Identity,
    description: Description,
    slices: Iterable[bytes],
    *,
    term: int,
    opening: bytes,
) -> None:
    """Replaces the whole content of the folder by a snapshot, a log that begins right after it, and an owner.

    `slices` are the encoded parts of the state that the snapshot will contain. `term` is the member's current term,
    which is at least the term in `description`. `opening` is the content of the log's first entry, which represents the
    last entry of the snapshot. If the program ends before this returns, the folder either keeps its old content, or
    gets the new content at the next `staging.finish`. Raises OSError, or DamageError if an earlier replacement can't be
    completed.
    """
    staging.finish(disk)
    waiting = staging.StagedDisk(disk)
    SnapshotStore(waiting).write(description, slices)
    journal = Journal(waiting, MIB)
    journal.append(opening, description.index, description.term)
    journal.set_state(term, 0)
    journal.commit_index = description.index
    journal.sync()
    journal.close()
    write_identity(waiting, identity)
    staging.activate(disk)
    staging.finish(disk)
