"""Chooses the recovery that saves the most, from all copies of a cluster's data. No step deletes anything."""

from __future__ import annotations

import itertools
import os
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from coordinator.certificates.revoked_by_cluster import FILE as REVOKED_FILE
from coordinator.consensus.member_set import Member, MemberSet
from coordinator.tools.recovery.histories import History, conflict, histories
from coordinator.tools.recovery.remains import Remains
from coordinator.tools.recovery.salvage import Salvaged, best_state, moment


class Plan(msgspec.Struct):
    """Sentences for the operator. Commands stand in backticks."""

    copies: list[str] = msgspec.field(default_factory=list)
    """How far each one goes, and what it lacks by itself."""
    notes: list[str] = msgspec.field(default_factory=list)
    losses: list[str] = msgspec.field(default_factory=list)
    """What is lost although the steps are taken."""
    steps: list[str] = msgspec.field(default_factory=list)
    choices: list[str] = msgspec.field(default_factory=list)
    """In place of steps, if only the operator can know which history is wanted."""


def plan(copies: Sequence[Remains]) -> Plan:
    """Returns what to do with the folders of stopped members and with backups. Raises OSError or FatalError."""
    nothing = Plan(losses=["everything: nothing can be read there, so look for a backup"])
    if not copies:
        return nothing
    history, *others = histories(copies)
    notes = [
        next(
            filter(
                None, itertools.starmap(conflict, itertools.product(each.copies, history.copies))
            )
        )
        for each in others
    ]
    if others and (not history.folders or any(each.folders for each in others)):
        notes.append("Choose one history, and keep the nodes of the others stopped")
        return Plan(notes=notes, choices=[_choice(each) for each in (history, *others)])
    best = best_state(history)
    if best.index == 1:
        return msgspec.structs.replace(nothing, notes=notes)
    notes += (f"The steps leave out {_paths(each)}" for each in others)
    if unseen := history.unseen():
        notes.append(
            f"No data of {', '.join(unseen)} was read, so writes that are only there will be lost. If such a folder "
            "still exists, and is not of another history, compare it too"
        )
    if history.copies != history.folders and {each.cluster_id for each in history.folders} == {0}:
        notes.append(
            "The folders have lost their cluster's id: check that the backups are not of an earlier cluster"
        )
    if steps := list(_restart(history, best)):
        notes.append(
            "If the cluster has run on since all these copies were made, as with volume snapshots, salvage and "
            "restore them instead, or revisions and fencing tokens will be used twice"
        )
    else:
        steps = list(_rebuild(history, best))
        notes.append("The steps create a new cluster, so all sessions and locks end")
    return Plan([_reach(each, best) for each in history.copies], notes, best.losses, steps)


def _choice(history: History) -> str:
    return (
        f"For the history up to entry {history.copies[0].position[1]}{moment('last written', history.time_ms)}, run "
        f"`coordinator inspect --plan {_paths(history)}`"
    )


def _reach(copy: Remains, best: Salvaged) -> str:
    term, index = copy.position
    if index <= 1:
        return f"{copy.path}: no entry can be read"
    state = "backup" if copy.is_backup else copy.condition
    lacks = ""
    if copy.position < best.position:
        lacks = f"; it lacks the writes up to entry {best.index} of term {best.term}"
    return f"{copy.path}: {state}, up to entry {index} of term {term}{moment('written', copy.time_ms)}{lacks}"


def _has_all(folder: Remains, best: Salvaged) -> bool:
    return folder.condition == "intact" and folder.position == best.position


def _restart(history: History, best: Salvaged) -> Iterator[str]:
    """Yields the steps with which the same cluster goes on; none if it can't, or might lose something."""
    members = history.member_set
    if members is None or best.losses:
        return
    usable = {
        member: folder
        for member, folder in _present(history, members).items()
        if folder.condition != "damaged"
        # With earlier members, it might count another majority.
        and folder.member_set == members
        and all(
            each.met.get(member.id, folder.folder_id) == folder.folder_id
            for each in history.folders
        )
    }
    voters = [each for each in usable if each.voter]
    # Intact members come first: a restart of its machine can keep one with a shortened journal from voting.
    voters.sort(
        key=lambda each: (not _has_all(usable[each], best), usable[each].condition != "intact")
    )
    if not voters or not _has_all(usable[voters[0]], best):
        return
    voters[1:] = [each for each in voters[1:] if usable[each].admits(voters[0].id, best.position)]
    majority = len(members.voters) // 2 + 1
    if len(voters) < majority:
        return
    # A bare majority needs the vote of the member that has everything, so no outdated one can win.
    first = voters[:majority]
    yield _start({each: usable[each].path for each in first})
    if rest := {each: folder.path for each, folder in usable.items() if each not in first}:
        yield "Wait until the cluster takes writes"
        yield _start(rest)
    for member in members.members:
        if member not in usable:
            yield _join(member, "replace", member.name)


def _rebuild(history: History, best: Salvaged) -> Iterator[str]:
    """Yields the steps to a new cluster. It begins with members whose folders are there: other machines may be gone."""
    members = history.member_set
    everyone = members.members if members else ()
    present = _present(history, members) if members else {}
    voters = {each: folder for each, folder in present.items() if each.voter} or present
    if survivor := next((each for each in voters if _has_all(voters[each], best)), None):
        first = {survivor: voters[survivor].path}
        yield _run("coordinator", "force-new-cluster", "--data-dir", first[survivor])
    else:
        file = history.copies[0].path
        if history.folders:
            file = _unused("salvaged", ".snapshot")
            yield f"Run `coordinator salvage {_paths(history)} --output {file}`"
        first = {each: folder.path for each, folder in voters.items()}
        first = first or {each: _unused(f"{each.name}-data") for each in everyone if each.voter}
        if not first:
            yield "Restore that file with the settings of each node, and start the nodes"
            return
        yield from _restore(file, first)
    yield _start(first)
    for member in everyone:
        if member not in first:
            yield _join(member, "add", member.name, member.address)


def _restore(file: Path, folders: dict[Member, Path]) -> Iterator[str]:
    cluster = ",".join(f"{each.name}={each.address}" for each in folders)
    for member, folder in folders.items():
        aside = _unused(f"{folder}.before")
        if folder.exists():
            yield _run("mv", folder, aside)
        node = "--name", member.name, "--data-dir", folder
        yield _run("coordinator", "restore", file, *node, "--cluster", cluster)
        if (folder / REVOKED_FILE).exists():
            yield _run("cp", "-p", aside / REVOKED_FILE, folder)


def _present(history: History, members: MemberSet) -> dict[Member, Remains]:
    folders = history.folders_by_member()
    return {each: folders[each.id] for each in members.members if each.id in folders}


def _start(folders: dict[Member, Path]) -> str:
    return "Start " + ", ".join(f"{each.name} from {path}" for each, path in folders.items())


def _join(member: Member, *change: str) -> str:
    return (
        f"{_run('coordctl', 'member', *change)}, move the data folder of {member.name} aside, and start it with "
        f"the client addresses of the running nodes in --join{', and with --rejoin' if member.voter else ''}"
    )


def _run(*words: str | Path) -> str:
    return f"Run `{shlex.join(map(str, words))}`"


def _paths(history: History) -> str:
    ordered = sorted(history.copies, key=lambda each: (each.is_backup, each.path))
    return shlex.join(str(each.path) for each in ordered)


def _unused(stem: str, suffix: str = "") -> Path:
    stems = itertools.chain([stem], (f"{stem}-{n}" for n in itertools.count(2)))
    return next(Path(each + suffix) for each in stems if not os.path.lexists(each + suffix))
