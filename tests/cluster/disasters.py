"""Generates a cluster's data folders and backups from a seed. Some are damaged, outdated or from another cluster.

The module works out which entries are recoverable, without using the code under test. An entry is recoverable if its
bytes are in a journal, if an undamaged snapshot covers it, or if its key comes before the cut in a truncated snapshot.
Each entry has its own frame, and damage to a journal always hits an entry.
"""

import random
import re
import shutil
from pathlib import Path
from unittest import mock

from msgspec.structs import replace

from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.folder import Storage
from coordinator.consensus.interface import Peer
from coordinator.consensus.journal import MEMBERS, NO_OP, REGULAR, Entry
from coordinator.consensus.log_checksums import LogChecksums
from coordinator.consensus.member_set import encode_member_set, member_set_of, read_members
from coordinator.consensus.settings import EngineSettings
from coordinator.consensus.snapshots import Description, SnapshotStore
from coordinator.server.bootstrap import cluster_key, member_id
from coordinator.settings.core import Member, Settings
from coordinator.state import snapshot
from coordinator.state.commands import Compact, LeaderElected, Put, UseVersion, Write
from coordinator.tools.recovery.new_cluster import restore
from coordinator.tools.recovery.stored_state import load_state
from tests.unit.state.workload import bundle
from tests.unit.tools.recovery.stage import state_after

LAST = 26
TOKEN = Settings.cluster_token
VALUE = bytes(9_000)
"""A value that is large enough to make a journal span several files."""
DAMAGES = ("cut", "cut", "hole", "hole", "file", "snapshot", "identity", "gone", "empty")


def put(prefix: str, index: int, term: int) -> Entry:
    write = Write(Put(f"/{prefix}/{index}".encode(), VALUE))
    time_ms = 1_700_000_000_000 + 100_000 * (prefix == "branch") + 1_000 * term + index
    return Entry(REGULAR + bundle([write], time_ms), index, term)


class Disaster:
    """The files that a failed cluster has left.

    The acknowledged entry N writes the key /kept/N. Log entries that were later replaced write keys below /stale/.
    """

    def __init__(self, root: Path, seed: int, addresses: list[str]) -> None:
        """`addresses` has five peer addresses for the members."""
        self._found(root, seed, addresses)
        chance = self._chance
        self.folders = {peer.name: self._member(peer) for peer in self.peers}
        self.backups = [self._backup(f"b{n}", self._log) for n in range(chance.randrange(3))]
        if self.backups and chance.random() < 0.3:
            self._spoil_snapshot(self.backups[0])
        self.readable = self._readable() | self.in_torn
        self.strangers = self._strangers()

    def _found(self, root: Path, seed: int, addresses: list[str]) -> None:
        self.root, self._chance = root, random.Random(seed)
        chance, size = self._chance, seed % 5 + 1
        voters = size - (size > 1 and chance.random() < 0.4)
        self.peers = tuple(
            Peer(member_id(TOKEN, f"n{n}"), f"n{n}", addresses[n - 1], n <= voters)
            for n in range(1, size + 1)
        )
        self._founders = tuple(each for each in self.peers if each.voter)
        self.cluster = tuple(Member(each.name, each.address) for each in self._founders)
        """The setting `cluster`, which stays in the configuration files of the founding members' machines."""
        self.change = chance.randrange(8, LAST - 3)
        """The first entry of the second term."""
        self._log = self._new_log("kept")
        self.writes = {each.index for each in self._log if VALUE in each.content}
        self._snapshots: dict[Path, int] = {}
        self._tears = seed % 3 == 1
        self.in_torn: set[int] = set()
        """The writes that can be read in torn snapshots."""
        self.known_end = 0
        """The index of the last entry that has left any evidence in the files."""
        self.gone: list[str] = []

    def _new_log(self, prefix: str) -> list[Entry]:
        log = {i: put(prefix, i, 1 + (i >= self.change)) for i in range(2, LAST + 1)}
        for term, index in ((1, 2), (2, self.change)):
            elected = LeaderElected(term, self._chance.getrandbits(62))
            log[index] = Entry(NO_OP, index, term)
            log[index + 1] = Entry(REGULAR + bundle([elected, UseVersion(2)]), index + 1, term)
        log[4] = Entry(MEMBERS + encode_member_set(member_set_of(self.peers)), 4, 1)
        return list(log.values())

    def _member(self, peer: Peer) -> Path:
        chance, path = self._chance, self.root / peer.name / "data"
        end = chance.choice((LAST, LAST, chance.randrange(6, LAST)))
        log = self._log[: end - 1]
        if len(self._founders) > 2 and chance.random() < 0.3:
            stale = [put("stale", self.change + n, 1) for n in range(chance.randrange(1, 9))]
            end = max(end, self.change - 1)
            log = [*self._log[: self.change - 2], *stale, *log[self.change - 2 :]]
        snapshot_of = chance.choice((0, chance.randrange(5, end)))
        if self._tears:
            snapshot_of = max(5, end - chance.randrange(1, 6))
        self._write(path, peer, log, snapshot_of)
        damages = chance.sample(DAMAGES, chance.choice((0, 0, 1, 1, 2)))
        print(f"{peer.name}: voter {peer.voter}, up to {end}, {len(log)} entries, {damages}")
        for damage in sorted(damages, key=DAMAGES.index):
            self._damage(path, damage, log)
        for file in list(path.glob("snapshot-*")):
            if self._tears and file in self._snapshots:
                self._tear(file)
        if {"gone", "empty"} & set(damages):
            self.gone.append(peer.name)
        else:
            self.known_end = max(self.known_end, end)
        return path

    def _write(self, path: Path, peer: Peer, log: list[Entry], snapshot_of: int) -> None:
        key = cluster_key(TOKEN, tuple(each.name for each in self._founders))
        peers = self._founders if peer.voter else self.peers
        path.mkdir(parents=True)
        storage = Storage(EngineSettings(peer.name, peers, key, path, "", journal_size_bytes_max=1))
        journal = storage.journal
        journal.append(NO_OP, 1, 0)
        storage.folder_ids.own = peer.id
        storage.recovery._end_file._folder_id = peer.id
        journal.log_checksums.load(LocalDisk(path), peer.id)
        storage.folder_ids.members = {each.id: each.id for each in self.peers if each != peer}
        storage.finish_recovery()
        for entry in log:
            if entry.index <= journal.last_index:
                journal.cut(entry.index)
            journal.set_state(entry.term, 0)
            journal.append(entry.content, entry.index, entry.term)
            if b"/stale/" not in entry.content:
                journal.commit_index = max(
                    journal.commit_index, entry.index - self._chance.choice((1, 2))
                )
            journal.sync()
        if snapshot_of:
            committed = [each for each in log if b"/stale/" not in each.content]
            self._snapshots[self._snapshot(path, committed, snapshot_of)] = snapshot_of
            journal.log_checksums.storing(snapshot_of)()
            journal.drop_before(snapshot_of)
            journal.sync()
        storage.release()

    def _snapshot(self, folder: Path, log: list[Entry], index: int, released: bool = False) -> Path:
        """Writes a snapshot, and returns its path. With `released`, it has no log checksums, as in version 0.4.0."""
        log = log[: index - 1]
        state = state_after([each.content[1:] for each in log if each.content[:1] == REGULAR])
        members = [read_members(each.content) for each in log if each.content[:1] == MEMBERS]
        log_checksums = LogChecksums()
        for each in () if released else log:
            log_checksums.note(each.index, each.term, each.content)
        description = Description(index, log[-1].term, members[-1])
        store = SnapshotStore(LocalDisk(folder))
        return folder / store.write(description, state.capture().encode(), list(log_checksums)).name

    def _backup(self, name: str, log: list[Entry], released: bool = False) -> Path:
        index = self._chance.randrange(5, log[-1].index + 1)
        file = self._snapshot(self.root, log, index, released)
        file = file.rename(self.root / f"{name}.snapshot")
        self._snapshots[file] = index
        return file

    def _spoil_snapshot(self, file: Path) -> None:
        file.write_bytes(file.read_bytes()[:20])
        del self._snapshots[file]

    def _tear(self, file: Path) -> None:
        """Truncates the state in a snapshot, at a random point in its keys, in its history, or after both."""
        store, chance = SnapshotStore(LocalDisk(file.parent)), self._chance
        whole = store.check(file.name)
        state = load_state(store.slices(whole))
        state.apply(bundle([Compact(chance.randint(1, state.revision))]))
        with mock.patch.object(snapshot, "FRAME_RECORDS_MAX", 1):
            stream = b"".join(state.capture().encode())
        ends = [len(snapshot.MAGIC) + 1]
        while (end := ends[-1]) < len(stream):
            ends.append(end + 4 + int.from_bytes(stream[end : end + 4]))
        left = stream[: chance.choice(ends) + 5]
        store.write(whole.description, [left])
        file.write_bytes(file.read_bytes()[:-8] + bytes(8))
        del self._snapshots[file]
        read = sorted(map(int, re.findall(rb"/kept/(\d+)", left)))
        print(f"torn: up to {whole.index}, compacted {state.compacted_revision}, with {read}")
        self.in_torn.update(read)

    def _damage(self, path: Path, damage: str, log: list[Entry]) -> None:
        files = sorted(path.glob("journal-*"))
        if damage in ("cut", "hole"):
            writes = [each.content for each in log if VALUE in each.content]
            target = self._chance.choice(writes[-3:] if damage == "cut" else writes)
            for number, file in enumerate(files):
                before, found, after = file.read_bytes().partition(target)
                if found:
                    file.write_bytes(before + (b"?" * len(found) + after) * (damage == "hole"))
                    for later in files[number + 1 :] * (damage == "cut"):
                        later.unlink()
                    break
        elif damage == "file":
            self._chance.choice(files).unlink()
        elif damage == "snapshot":
            for file in path.glob("snapshot-*"):
                self._spoil_snapshot(file)
        elif damage == "identity":
            (path / "identity.json").write_text("?")
        else:
            shutil.rmtree(path, ignore_errors=True)
            if damage == "empty":
                path.mkdir()

    def _readable(self) -> set[int]:
        saved = max((i for file, i in self._snapshots.items() if file.exists()), default=0)
        journals = b"".join(file.read_bytes() for file in self.root.glob("n?/data/journal-*"))
        return {i for i in self.writes if i <= saved or self._log[i - 2].content in journals}

    def _strangers(self) -> list[Path]:
        """Returns data folders or backups of another cluster that has the same settings.

        Only the cluster id tells the two clusters apart, so the list is empty if one of our folders has lost that id.
        """
        for folder in self.folders.values():
            journal = b"".join(file.read_bytes() for file in folder.glob("journal-*"))
            saved = any(file.parent == folder and file.exists() for file in self._snapshots)
            if not saved and not all(each.content in journal for each in self._log[:4]):
                return []
        log, kind = self._new_log("foreign"), self._chance.randrange(3)
        if kind == 0:
            self._write(self.root / "foreign/data", self.peers[0], log, 0)
            return [self.root / "foreign/data"]
        return [self._backup("foreign", log)] if kind == 1 else []


class Rollback(Disaster):
    """A disaster in which some members were started from old copies of their folders.

    Since then, these members have acknowledged writes to the keys /branch/N.
    """

    def __init__(self, root: Path, seed: int, addresses: list[str]) -> None:
        self._found(root, seed, addresses)
        chance, self.strangers = self._chance, []
        self.fork = chance.randrange(6, LAST - 4)
        """The first entry in which the histories differ."""
        # The rolled-back members continue with a term after the last term that they remember, so they may reuse a term
        # of the other members.
        term = self._log[self.fork - 3].term + 1 + (chance.random() < 0.3)
        elected = bundle([LeaderElected(term, chance.getrandbits(62)), UseVersion(2)])
        branch = [
            *self._log[: self.fork - 2],
            Entry(NO_OP, self.fork, term),
            Entry(REGULAR + elected, self.fork + 1, term),
            *(
                put("branch", i, term)
                for i in range(self.fork + 2, chance.randrange(LAST, 2 * LAST))
            ),
        ]
        logs = [self._compacted(each) for each in (self._log, branch)]
        self.had: set[str] = set()
        """The acknowledged writes that are in at least one file."""
        self.folders, self.backups = {}, []
        for peer in self.peers:
            log = logs[peer.name == "n1" or chance.random() < 0.6]
            log = log[: chance.randrange(min(self.fork + 2, len(log)), len(log) + 1)]
            path = self.folders[peer.name] = root / peer.name / "data"
            self._write(path, peer, log, chance.choice((0, chance.randint(5, log[-1].index - 2))))
            self._note(log)
        for number in range(chance.randint(1, 3)):
            log = logs[number > 0 and chance.random() < 0.5]
            self.backups.append(self._backup(f"b{number}", log, released=chance.random() < 0.5))
            self._note(log[: self._snapshots[self.backups[-1]] - 1])

    def _compacted(self, log: list[Entry]) -> list[Entry]:
        """Returns the log. In half of the cases, a compaction replaces one of its last two entries."""
        place = len(log) - self._chance.randint(1, 2)
        if self._chance.random() < 0.5:
            return log
        state = state_after(
            [each.content[1:] for each in log[:place] if each.content[:1] == REGULAR]
        )
        entry = Entry(
            REGULAR + bundle([Compact(state.revision)]), log[place].index, log[place].term
        )
        return [*log[:place], entry, *log[place + 1 :]]

    def _note(self, log: list[Entry]) -> None:
        for entry in log:
            self.had.update(map(bytes.decode, re.findall(rb"/(?:kept|branch)/\d+", entry.content)))


class Interruption(Disaster):
    """The cluster fails while its last member is being replaced, or while the operator restores a salvaged file."""

    def __init__(self, root: Path, seed: int, addresses: list[str]) -> None:
        self._found(root, seed, addresses)
        chance, self.strangers, self.backups = self._chance, [], []
        old, log = self.peers[-1], self._log
        self.folders = {peer.name: root / peer.name / "data" for peer in self.peers}
        self.had = {f"/kept/{index}" for index in self.writes}
        if len(self._founders) > 2 and chance.random() < 0.7:
            new = Peer(chance.getrandbits(62), old.name, old.address, False)
            stages = [self.peers[:-1], (*self.peers[:-1], new)][: chance.randint(1, 2)]
            for index, peers in enumerate(stages, LAST + 1):
                members = replace(member_set_of(peers), removed=(old.id,))
                log = [*log, Entry(MEMBERS + encode_member_set(members), index, 2)]
            joined = len(stages) == 2 and chance.random() < 0.5
            if not joined:
                self._write(self.folders[old.name], old, self._log[:10], 0)
            self.peers = stages[-1]
            for peer in self.peers if joined else self.peers[: len(stages[0])]:
                self._write(self.folders[peer.name], peer, log, 0)
            if chance.random() < 0.5:
                self._damage(self.folders["n2"], chance.choice(("hole", "empty")), log)
            return
        for peer in self.peers:
            self._write(self.folders[peer.name], peer, log, 0)
        whole = self._snapshot(root, log, LAST)
        for peer in self._founders[: chance.randint(1, len(self._founders))]:
            folder = self.folders[peer.name]
            self.backups.append(folder.rename(folder.with_name("data.before")))
            restore(whole, folder, peer.name, self.cluster, token=TOKEN)
