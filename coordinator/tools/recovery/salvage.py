"""Makes a backup from what is readable in damaged data folders and earlier backups, and lists what is lost."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import combinations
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
from coordinator.tools.recovery.histories import History, conflict
from coordinator.tools.recovery.remains import FoundSnapshot, Remains, decoded, in_use
from coordinator.tools.recovery.stored_state import load_state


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
    unseen: list[str] = field(default_factory=list)
    """The members whose data was not read."""

    @property
    def position(self) -> tuple[int, int]:
        return self.term, self.index


def salvage(sources: Sequence[Path], output: Path, *, stop_at_gap: bool = False) -> Salvaged:
    """Writes a new snapshot file from the data folders and backups of one cluster.

    Raises ConfigError, or DamageError if a backup is damaged or nothing can be read.
    """
    if os.path.lexists(output):
        raise ConfigError(f"{output} exists: name a new file")
    try:
        history = _one_history([_read(path) for path in sources])
        found = best_state(history, stop_at_gap=stop_at_gap)
        if found.index == 1:
            raise DamageError("nothing can be read there: restore a backup")
        member_set = history.member_set or member_set_of((Peer(1, "unknown", "unknown:0"),))
        _write(found, member_set, output)
    except OSError as error:
        raise ConfigError(f"can't salvage: {error}") from error
    return found


def best_state(history: History, *, stop_at_gap: bool = False) -> Salvaged:
    """Returns the state with all that can be read; its index is 1 if that is nothing. Raises OSError."""
    found = _begin(history.snapshots, history.entries, stop_at_gap=stop_at_gap)
    _replay(found, history, stop_at_gap=stop_at_gap)
    # A longer log of an earlier term was replaced, so its end is no loss.
    term, index = max(max(each.end for each in history.copies), found.position)
    end = max([index, *history.entries, *(each.index for each in history.snapshots)])
    if end > found.index:
        found.losses.append(_gap(found, end, 0))
    elif term > found.term > 0:
        found.losses.append(f"the writes after term {found.term}, up to log entry {index}")
    found.unseen = history.unseen()
    return found


def _read(path: Path) -> Remains:
    if not path.exists():
        raise ConfigError(f"there is no data folder or snapshot file {path}")
    if in_use(path):
        raise ConfigError(f"the data folder {path} is in use: stop its node first")
    return Remains(path)


def _one_history(copies: list[Remains]) -> History:
    if all(each.is_backup for each in copies):
        raise ConfigError("name at least one data folder")
    for one, other in combinations(copies, 2):
        if reason := conflict(one, other):
            raise ConfigError(f"{reason}: `coordinator inspect` with the same paths groups them")
    return History(copies)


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
    partial: list[Salvaged] = []
    for each in snapshots:
        if each.index >= gap and not stop_at_gap:
            with contextlib.suppress(DamageError):
                read = _read_damaged(each, needs_all_keys=gap > 2)
                read.term = entries[each.index].term if each.index in entries else 0
                partial = [max([*partial, read], key=_extent)]
    return partial[0] if partial else found


def _extent(found: Salvaged) -> tuple[int, int, int]:
    return found.machine.revision, found.machine.key_count, -len(found.losses)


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


def _replay(found: Salvaged, history: History, *, stop_at_gap: bool) -> None:
    """Applies the entries after a state, committed or not."""
    machine, entries, applied, failed = found.machine, history.entries, 0, 0
    # The authors of later writes may be among the lost users. Their rights were checked when they wrote.
    suspended = bool(found.losses) and machine.accounts.enabled
    machine.accounts.enabled &= not suspended
    for index in sorted(index for index in entries if index > found.index):
        entry = entries[index]
        if index > found.index + 1:
            if stop_at_gap:
                break
            found.losses.append(_gap(found, index - 1, decoded(entry)[0]))
        if history.may_be_replaced(index):
            if stop_at_gap:
                break
            found.losses.append(
                f"any writes with which a later leader replaced those of term {entry.term}, up to log entry {index}"
            )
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


def _use_version(machine: StateMachine, version: int) -> None:
    """The entry that raised the version may be lost."""
    if version > machine.version:
        command = commands.encode_command(commands.UseVersion(version))
        machine.apply(commands.encode_bundle([commands.encode_proposal(0, 0, command)]))


def _gap(found: Salvaged, last: int, until_ms: int) -> str:
    first, head = found.index + 1, found.machine.head
    entries = f"log entry {first}" if first == last else f"log entries {first} to {last}"
    times = moment("from", head.time_ms) + moment("until", until_ms)
    what = f"writes after revision {head.revision}"
    if first == 2:
        what = "the first writes; if users were created in them, authentication is now off"
    return f"{entries}{times}: {what}"


def moment(word: str, time_ms: int) -> str:
    """Returns a time as an addition to a sentence; empty if it is not known."""
    with contextlib.suppress(ValueError, OverflowError):
        if time_ms:
            return f", {word} {datetime.fromtimestamp(time_ms / 1_000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    return ""


def _write(found: Salvaged, member_set: MemberSet, output: Path) -> None:
    """The file gets its name only after it was loaded again."""
    with TemporaryDirectory(dir=output.parent, prefix=".salvage-") as folder:
        store = SnapshotStore(LocalDisk(Path(folder)))
        description = Description(found.index, found.term, member_set)
        snapshot = store.write(description, found.machine.capture().encode())
        load_state(store.slices(snapshot))
        os.rename(Path(folder) / snapshot.name, output)
    LocalDisk(output.parent).sync_folder()
