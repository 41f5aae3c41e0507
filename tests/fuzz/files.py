"""Targets: files in a data folder, and files that a member receives."""

import contextlib
import hashlib
import struct
import zlib
from collections.abc import Callable
from functools import cache
from pathlib import Path
from unittest.mock import patch

import msgspec

from coordinator.api.audit import entry_message
from coordinator.audit.entries import DENIED, Event, decode_entry, encode_entry
from coordinator.audit.entries import Entry as AuditEntry
from coordinator.consensus import log_checksums
from coordinator.consensus.codec import Payload
from coordinator.consensus.folder import FORMAT_VERSION, IDENTITY, Identity, read_identity
from coordinator.consensus.folder_ids import FOLDERS, FolderIds
from coordinator.consensus.journal import Entry, Journal
from coordinator.consensus.journal_end import END, EndFile, JournalEnd
from coordinator.consensus.member_set import (
    decode_member_set,
    encode_member_set,
    member_set_of,
)
from coordinator.consensus.notices import LogCheck, encode_notice, read_notice
from coordinator.consensus.segments import seal_frame, segment_header, segment_name
from coordinator.consensus.snapshots import Description, SnapshotStore
from coordinator.errors import ConfigError, DamageError
from tests.fuzz.target import Choices, Target, unpack
from tests.unit.consensus.faults import FaultDisk
from tests.unit.consensus.stage import make_peers

SEGMENT_SIZE_BYTES = 200
HEADER_SIZE_BYTES = len(segment_header(0, 1))
SALT = int.from_bytes(b"salt", "little")
FRAME_MAGIC = seal_frame(0, 1, b"")[:4]
LAST_FRAME_SIZE_BYTES = len(seal_frame(0, 1, bytes(21 + 25)))
"""The size of a frame with one record, which holds an entry of 25 bytes."""
MEMBERS = member_set_of(make_peers(3), (7,))
SLICES = [b"", b"text " * 100, bytes(range(256)) * 4, b"end"]

# The journal.


def _append(journal: Journal, term: int, *indexes: int) -> None:
    for index in indexes:
        journal.append(b"\xc0Frm%d" % index * 5, index, term)


def _changes(journal: Journal) -> list[Callable[[], None]]:
    """Returns functions that each make one change to `journal`. The caller syncs after each change."""
    return [
        lambda: _append(journal, 1, 1),
        lambda: journal.set_state(2, 3),
        lambda: _append(journal, 2, 2, 3, 4, 5, 6, 7),
        lambda: journal.cut(6),
        lambda: _append(journal, 3, 6),
        lambda: journal.drop_before(3),
        lambda: journal.set_state(4, 0),
        lambda: _append(journal, 4, 7),
        lambda: _append(journal, 4, 8),
    ]


State = tuple[list[Entry], int, int]


@cache
def _written() -> tuple[dict[str, bytes], list[State]]:
    """Returns a journal's files after several changes, and its content after each change. Both are deterministic."""
    disk = FaultDisk()
    journal = Journal(disk, SEGMENT_SIZE_BYTES)
    states: list[State] = [([], 0, 0)]
    for change in _changes(journal):
        change()
        with patch("os.urandom", return_value=SALT.to_bytes(4, "little")):
            sync = journal.start_sync()
        assert sync is not None
        sync.run()
        journal.finish_sync(sync)  # Obsolete files are not deleted.
        states.append((list(journal.entries), journal.term, journal.vote))
    return {name: disk.read(name) for name in sorted(disk.names())}, states


def _open(files: dict[str, bytes]) -> Journal | None:
    """Opens a journal twice, and checks that the content is the same. Returns None if the journal is damaged."""
    disk = FaultDisk()
    for name, content in files.items():
        disk.append(name, content)
    try:
        journal = Journal(disk, SEGMENT_SIZE_BYTES)
    except DamageError:
        return None
    again = Journal(disk, SEGMENT_SIZE_BYTES)
    assert (again.entries, again.term, again.vote) == (journal.entries, journal.term, journal.vote)
    return journal


def _forged(changed: bytes, original: bytes) -> bool:
    """Whether headers with valid checksums were forged, which a fuzzer that sees comparisons can do."""
    body = changed[: HEADER_SIZE_BYTES - 4]
    if body != original[: len(body)] and zlib.crc32(body) == int.from_bytes(
        changed[len(body) : HEADER_SIZE_BYTES], "little"
    ):
        return True
    size, position = len(seal_frame(0, 1, b"")), -1
    while (position := changed.find(FRAME_MAGIC, position + 1)) >= 0:
        opening = changed[position : position + size]
        fits = zlib.crc32(opening[:-4], SALT) == int.from_bytes(opening[-4:], "little")
        if fits and opening not in original:
            return True
    return False


def check_journal(content: bytes) -> None:
    """Checks that a journal with one modified file raises DamageError, or has a content that it once had.

    As long as the last frame exists, nothing before it may be missing.
    """
    choices = Choices(content)
    written, states = _written()
    name, last = choices.pick(list(written)), max(written)
    changed = choices.bytes(choices.left)
    journal = _open(written | {name: changed})
    if journal is None:
        return
    if _forged(changed, written[name]):
        return
    state = journal.entries, journal.term, journal.vote
    if name != last or (
        changed[:HEADER_SIZE_BYTES] == written[last][:HEADER_SIZE_BYTES]
        and changed[-LAST_FRAME_SIZE_BYTES:] == written[last][-LAST_FRAME_SIZE_BYTES:]
    ):
        assert state == states[-1]
    assert state in states


def journal_seeds() -> list[bytes]:
    files, _ = _written()
    return [bytes([number]) + file for number, file in enumerate(files.values())]


def check_frame(content: bytes) -> None:
    """Checks that arbitrary frames with valid checksums raise DamageError, or give a journal that accepts writes."""
    header = segment_header(5, 1)
    frames = [seal_frame(5, number, part) for number, part in enumerate(unpack(content), 1)]
    journal = _open({segment_name(1): header + b"".join(frames)})
    if journal is None:
        return
    indexes = [entry.index for entry in journal.entries]
    assert indexes == list(range(indexes[0], indexes[0] + len(indexes))) if indexes else True
    journal.set_state(journal.term ^ 1, 1)
    journal.sync()


def frame_seeds() -> list[bytes]:
    record = struct.Struct("<BQQI")
    entries = [record.pack(1, index, 2, 3) + b"\x00ab" for index in range(1, 6)]
    rest = [record.pack(kind, 3, 2, 0) for kind in (2, 3, 4, 5, 6)]
    parts = [b"".join(entries), *rest, record.pack(1, 1 << 63, 1 << 63, 1) + b"x"]
    return [b"".join(len(p).to_bytes(2, "big") + p for p in parts[:n]) for n in range(1, 8)]


# Snapshots.


@cache
def _snapshot() -> bytes:
    disk = FaultDisk()
    store = SnapshotStore(disk)
    return disk.read(store.write(Description(9, 2, MEMBERS), SLICES).name)


def check_snapshot(content: bytes) -> None:
    """Checks that a received snapshot is either intact, or found to be damaged and discarded completely.

    The last byte of the input determines whether the checksum is corrected.
    """
    body, seal = content[:-1], content[-1:] != b"\x00"
    if seal:
        body = body[:-20]
        body += b"\xc0End" + hashlib.blake2b(body, digest_size=16).digest()
    disk = FaultDisk()
    store = SnapshotStore(disk)
    store.receive(0, body)
    try:
        snapshot = store.accept()
    except DamageError:
        assert not disk.names()
        return
    assert SnapshotStore(disk).newest() == snapshot
    assert snapshot.description.member_set.voters
    pieces = []
    with contextlib.suppress(DamageError):
        for piece in store.slices(snapshot):
            pieces.append(piece)
            assert len(piece) <= 64 << 20
            if len(pieces) > 100:
                break
    # A fuzzer that sees comparisons can forge a checksum, but can't find other content with the original checksum.
    if body[-20:] == _snapshot()[-20:]:
        assert (snapshot.index, pieces) == (9, SLICES)


def snapshot_seeds() -> list[bytes]:
    return [_snapshot() + b"\x00", _snapshot() + b"\x01"]


# Identities and configurations.


def check_identity(content: bytes) -> None:
    disk = FaultDisk()
    disk.append(IDENTITY, content)
    try:
        identity = read_identity(Path("folder"), disk)
    except ConfigError, DamageError:
        return
    assert identity is not None
    again = FaultDisk()
    again.append(IDENTITY, msgspec.json.encode(identity))
    assert read_identity(Path("folder"), again) == identity
    assert identity.member_set.voters


def identity_seeds() -> list[bytes]:
    identity = Identity(FORMAT_VERSION, 77, 2, "n2", MEMBERS)
    older = Identity(1, 77, 2, "n2", MEMBERS)
    return [msgspec.json.encode(identity), msgspec.json.encode(older)]


def check_folder_ids(content: bytes) -> None:
    disk = FaultDisk()
    disk.append(FOLDERS, content)
    try:
        ids = FolderIds(disk, 77, new=False)
    except DamageError:
        return
    ids.write(ids.encode())
    again = FolderIds(disk, 77, new=False)
    assert (again.own, again.members) == (ids.own, ids.members)


def folder_ids_seeds() -> list[bytes]:
    ids = FolderIds(FaultDisk(), 77, new=True)
    ids.members.update({2: 5, 3: (1 << 63) - 1})
    return [ids.encode()]


def check_history(content: bytes) -> None:
    """Checks that invalid content is ignored in the file of the journal's end, in log checksums and in notices."""
    disk = FaultDisk()
    for name in (END, log_checksums.FILE):
        disk.append(name, content)
    file, marks = EndFile(disk, END, 7), log_checksums.LogChecksums()
    if (end := file.read()) is not None:
        assert content.startswith(file.encode(end))
    marks.load(disk, 7)
    marks.up_to(100)
    if (notice := read_notice(Payload(content))) is not None:
        assert read_notice(encode_notice(notice)) == notice


def history_seeds() -> list[bytes]:
    disk, marks = FaultDisk(), log_checksums.LogChecksums()
    marks.load(disk, 7)
    marks.note(2, 1, b"entry")
    store = marks.storing(2)
    assert store is not None
    store()
    return [
        EndFile(disk, END, 7).encode(JournalEnd(9, 2, 1, 2, 30, 29)),
        disk.read(log_checksums.FILE),
        encode_notice(LogCheck(2, 30, tuple(marks), False)).content,
    ]


def check_member_set(content: bytes) -> None:
    try:
        member_set = decode_member_set(content)
    except ValueError, RecursionError:
        return
    assert member_set.voters
    assert decode_member_set(encode_member_set(member_set)) == member_set


def member_set_seeds() -> list[bytes]:
    return [encode_member_set(MEMBERS), encode_member_set(member_set_of(make_peers(1)))]


def bomb(size: int) -> bytes:
    """Returns a small snapshot file that decompresses to `size` zero bytes."""
    disk = FaultDisk()
    store = SnapshotStore(disk)
    pieces = (b"\0" * (1 << 20) for _ in range(size >> 20))
    return disk.read(store.write(Description(9, 2, MEMBERS), pieces).name)


# The audit log.


def check_audit_line(content: bytes) -> None:
    """Checks that every readable entry can be sent to clients, and written again."""
    try:
        entry = decode_entry(content)
    except ValueError:
        return
    assert decode_entry(encode_entry(entry)) == entry
    entry_message(entry).SerializeToString()


def audit_line_seeds() -> list[bytes]:
    repeated = Event(kind=DENIED, user="ann", client="::1", action="read", key=b"/\xff", end=b"")
    change = Event(kind="change", details=(("user", "ann"), ("role", "a\n")), result="X")
    return [
        encode_entry(AuditEntry(repeated, 1_766_000_000_123, 9, 5)),
        encode_entry(AuditEntry(change, 7)),
    ]


TARGETS = [
    Target("audit-line", check_audit_line, audit_line_seeds),
    Target("journal", check_journal, journal_seeds),
    Target("frame", check_frame, frame_seeds),
    Target("snapshot", check_snapshot, snapshot_seeds),
    Target("identity", check_identity, identity_seeds),
    Target("folder-ids", check_folder_ids, folder_ids_seeds),
    Target("history", check_history, history_seeds),
    Target("member-set", check_member_set, member_set_seeds),
]
