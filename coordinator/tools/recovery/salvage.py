"""Makes a backup from what is readable in damaged data folders and earlier backups, and lists what is lost."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.interface import Peer
from coordinator.consensus.journal import APPLICATION_KINDS, Entry
from coordinator.consensus.member_set import MemberSet, member_set_of
from coordinator.consensus.snapshots import Description, SnapshotStore
from coordinator.errors import ConfigError, DamageError
from coordinator.state import commands
from coordinator.state.machine import StateMachine
from coordinator.state.results import Failure
from coordinator.state.snapshot import Section, prepare_readable
from coordinator.tools.recovery.inspection import in_use
from coordinator.tools.recovery.remains import FoundSnapshot, Remains
from coordinator.tools.recovery.stored_state import load_state, open_snapshot


@dataclass
class Salvaged:
    """A state, and how it differs from that of its cluster."""

    machine: StateMachine = field(default_factory=StateMachine)
    base: Path | None = None
    """The snapshot that it began with."""
    index: int = 1
    term: int = 0
    """Both of its last entry."""
    losses: list[str] = field(default_factory=list)


def salvage(sources: Sequence[Path], output: Path, *, stop_at_gap: bool = False) -> Salvaged:
    """Writes a new snapshot file from the data folders and backups of one cluster.

    Raises ConfigError, or DamageError if a backup is damaged or nothing can be read.
    """
    if os.path.lexists(output):
        raise ConfigError(f"{output} exists: name a new file")
    try:
        folders = [_read_folder(path) for path in sources if not path.is_file()]
        backups = [_read_backup(path) for path in sources if path.is_file()]
        member_set = _check_one_cluster(folders, backups)
        snapshots = [each for folder in folders for each in folder.snapshots] + backups
        entries = _merged(folders)
        found = _begin(snapshots, entries, stop_at_gap=stop_at_gap)
        ends = [*entries, *(f.end_index for f in folders), *(each.index for each in snapshots)]
        _replay(found, entries, max(ends), stop_at_gap=stop_at_gap)
        if found.index == 1:
            raise DamageError("nothing can be read there: restore a backup")
        _write(found, member_set, output)
    except OSError as error:
        raise ConfigError(f"can't salvage: {error}") from error
    return found


def _read_folder(path: Path) -> Remains:
    if not path.is_dir():
        raise ConfigError(f"there is no data folder or snapshot file {path}")
    if in_use(path):
        raise ConfigError(f"the data folder {path} is in use: stop its node first")
    return Remains(path)


def _read_backup(path: Path) -> FoundSnapshot:
    file = open_snapshot(path)
    return FoundSnapshot(path, file.store, file.snapshot.index, file.snapshot)


def _check_one_cluster(folders: list[Remains], backups: list[FoundSnapshot]) -> MemberSet:
    """Returns some member set of the cluster; a restore does not use it."""
    if not folders:
        raise ConfigError("name at least one data folder")
    if len({folder.identity.cluster_key for folder in folders if folder.identity}) > 1:
        raise ConfigError("the data folders belong to different clusters")
    sets = [found for folder in folders if (found := folder.member_set) is not None]
    ids = {id for each in sets for id in _ids(each)}
    for backup in backups:
        if ids and backup.intact and ids.isdisjoint(_ids(backup.intact.description.member_set)):
            raise ConfigError(f"{backup.path} is a backup of another cluster")
    return sets[0] if sets else member_set_of((Peer(1, "unknown", "unknown:0"),))


def _ids(member_set: MemberSet) -> list[int]:
    return [*(member.id for member in member_set.members), *member_set.removed]


def _merged(folders: list[Remains]) -> dict[int, Entry]:
    """Returns the most up-to-date log, with the committed entries of the others in its gaps."""
    newest, *others = sorted(folders, key=lambda folder: folder.position, reverse=True)
    entries = dict(newest.entries)
    for other in others:
        # Logs that share an entry are equal up to there.
        shared = (index for index, entry in other.entries.items() if entries.get(index) == entry)
        valid = max(other.commit_index, max(shared, default=0))
        for index, entry in other.entries.items():
            if index > valid:
                break
            if entries.setdefault(index, entry) != entry and index <= newest.commit_index:
                raise ConfigError(
                    f"{newest.path} and {other.path} have different histories, at entry {index}: salvage each by itself"
                )
    return entries


def _begin(
    snapshots: list[FoundSnapshot], entries: dict[int, Entry], *, stop_at_gap: bool
) -> Salvaged:
    """Returns the newest intact state, or else what is readable of a damaged snapshot that covers lost entries."""
    found = Salvaged()
    snapshots = sorted(snapshots, key=lambda each: each.index, reverse=True)
    for each in snapshots:
        if each.intact is not None:
            with contextlib.suppress(DamageError):
                machine = load_state(each.store.slices(each.intact))
                found = Salvaged(machine, each.path, each.index, each.intact.term)
                break
    gap = found.index + 1
    while gap in entries:
        gap += 1
    for each in snapshots:
        if each.index >= gap and not stop_at_gap:
            with contextlib.suppress(DamageError):
                return _read_damaged(each, needs_all_keys=gap > 2)
    return found


def _read_damaged(snapshot: FoundSnapshot, *, needs_all_keys: bool) -> Salvaged:
    """Raises DamageError if too little can be read."""
    prepared, stopped_in = prepare_readable(snapshot.store.unchecked_slices(snapshot.path.name))
    machine = StateMachine()
    machine.restore(prepared)
    losses = [
        f"{snapshot.path} is damaged, and was read without its checksum: keys and values from it may have wrong bytes"
    ]
    if stopped_in in (Section.SESSIONS, Section.KEYS, Section.CHANGES):
        if needs_all_keys:
            raise DamageError("an earlier state is complete")
        keys = f"all but {machine.key_count:,} of its keys, and " * (stopped_in != Section.CHANGES)
        losses.append(f"of that snapshot, {keys}the changes after revision {machine.revision}")
    if stopped_in is not None:
        users = "users and roles (see `coordinator regain-root`), " * (
            stopped_in != Section.ARCHIVE
        )
        losses.append(
            f"of that snapshot, some or all {users}earlier versions of documents and flags, and counters of znodes"
        )
    return Salvaged(machine, snapshot.path, snapshot.index, 0, losses)


def _replay(found: Salvaged, entries: dict[int, Entry], end: int, *, stop_at_gap: bool) -> None:
    """Applies the entries after a state, committed or not. `end`: how far the log is known to have gone."""
    machine, applied, failed = found.machine, 0, 0
    # The authors of later writes may be among the lost users. Their rights were checked when they wrote.
    suspended = bool(found.losses) and machine.accounts.enabled
    machine.accounts.enabled &= not suspended
    for index in sorted(index for index in entries if index > found.index):
        entry = entries[index]
        if index > found.index + 1:
            if stop_at_gap:
                break
            found.losses.append(_gap(found, index - 1, _time_of(entry)))
        found.index, found.term = index, entry.term
        if entry.content[:1] in APPLICATION_KINDS:
            if found.losses:
                _use_version(machine, APPLICATION_KINDS.index(entry.content[:1]) + 1)
            outcomes = machine.apply(entry.content[1:]).outcomes
            if found.losses:
                applied += len(outcomes)
                failed += sum(isinstance(each.result, Failure) for each in outcomes)
    machine.accounts.enabled |= suspended
    if applied:
        found.losses.append(
            f"{applied:,} later commands were applied without what is lost, so their revisions and the results of "
            f"their conditions may differ; {failed:,} of them failed"
        )
    if end > found.index:
        found.losses.append(_gap(found, end, 0))


def _use_version(machine: StateMachine, version: int) -> None:
    """The entry that raised the version may be lost."""
    if version > machine.version:
        command = commands.encode_command(commands.UseVersion(version))
        machine.apply(commands.encode_bundle([commands.encode_proposal(0, 0, command)]))


def _gap(found: Salvaged, last: int, until_ms: int) -> str:
    first, head = found.index + 1, found.machine.head
    entries = f"log entry {first}" if first == last else f"log entries {first} to {last}"
    times = "".join(_moment("from", head.time_ms)) + "".join(_moment("until", until_ms))
    what = f"writes after revision {head.revision}"
    if first == 2:
        what = "the first writes; if users were created in them, authentication is now off"
    return f"{entries}{times}: {what}"


def _time_of(entry: Entry) -> int:
    if entry.content[:1] in APPLICATION_KINDS:
        with contextlib.suppress(*commands.UNREADABLE):
            return commands.decode_commands(entry.content[1:])[0]
    return 0


def _moment(word: str, time_ms: int) -> Iterator[str]:
    with contextlib.suppress(ValueError, OverflowError):
        if time_ms:
            yield f", {word} {datetime.fromtimestamp(time_ms / 1_000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def _write(found: Salvaged, member_set: MemberSet, output: Path) -> None:
    """The file gets its name only after it was loaded again."""
    with TemporaryDirectory(dir=output.parent, prefix=".salvage-") as folder:
        store = SnapshotStore(LocalDisk(Path(folder)))
        description = Description(found.index, found.term, member_set)
        snapshot = store.write(description, found.machine.capture().encode())
        load_state(store.slices(snapshot))
        os.rename(Path(folder) / snapshot.name, output)
    LocalDisk(output.parent).sync_folder()
