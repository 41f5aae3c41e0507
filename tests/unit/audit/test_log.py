"""The audit log under floods, on full disks, and with files that are rotated, damaged or deleted."""

import asyncio
import errno
import json
import os
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from coordinator.audit import files as files_module
from coordinator.audit import log as log_module
from coordinator.audit.entries import (
    CHANGE,
    DENIED,
    FURTHER,
    LOGIN,
    LOST,
    Entry,
    Event,
    decode_entry,
    encode_entry,
    host_of,
    short,
)
from coordinator.audit.files import READ_SIZE_BYTES, AuditFiles, Query, check_file
from coordinator.audit.log import AuditLog
from coordinator.errors import ConfigError
from coordinator.settings.core import Limits

SMALL = Limits(audit_file_size_bytes_max=2_000, audit_files_max=3, audit_entries_per_min_max=5)
WRONG = Event(kind=LOGIN, user="ann", client="10.0.0.7", result="LOGIN_FAILED")


def change(number: int, **fields: Any) -> Event:
    return Event(
        kind=CHANGE, user="root", action="compact", details=(("n", str(number)),), **fields
    )


def numbers(entries: Any) -> list[int]:
    return [int(dict(entry.event.details)["n"]) for entry in entries]


def write(files: AuditFiles, *numbers: int, time_ms: int = 1_000) -> None:
    for number in numbers:
        assert files.write([Entry(change(number), time_ms + number)])


def search_all_back(files: AuditFiles, query: Query, limit: int) -> tuple[list[int], int]:
    """Returns the numbers of the entries, and how many lines are damaged."""
    found, damaged, position = [], 0, ""
    while True:
        page = files.search_back(query, limit, position)
        assert len(page.entries) <= limit
        found += numbers(page.entries)
        damaged, position = damaged + page.damaged, page.position
        if not position:
            return found, damaged


def search_all(files: AuditFiles, query: Query | None = None) -> list[Entry]:
    found, position = [], ""
    while True:
        page = files.search(query or Query(), position)
        found.extend(page.entries)
        position = page.position
        if not position:
            return found


# --- entries ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "entry",
    [
        Entry(WRONG, 1_766_000_000_123, 37, 1_766_000_000_001),
        Entry(Event(kind=DENIED, action="read", key=b"", end=b"", result="X"), 5),
        Entry(Event(kind=DENIED, key=b"/\xff\n", end=b"/a"), 0),
        Entry(Event(kind=LOGIN, user='"}\n{"event": "forged\x1b[2J\u2028\u202e'), 1),
    ],
)
def test_an_entry_is_one_line_without_control_characters(entry: Entry) -> None:
    line = encode_entry(entry)
    assert decode_entry(line) == entry
    assert line.endswith(b"\n") and line[:-1].decode().isprintable()
    assert json.loads(line)["event"] == entry.event.kind


@pytest.mark.parametrize(
    "line",
    [
        b"",
        b"\n",
        b"\0" * 50,
        b"[]",
        b'{"time": "1970-01-01T00:00:01Z"}',
        b'{"time": "1970-01-01T00:00:01Z", "event": ""}',
        b'{"time": "now", "event": "login"}',
        b'{"time": "1970-01-01T00:00:01", "event": "login"}',
        b'{"time": "1970-01-01T00:00:01Z", "event": "login", "key_base64": "?"}',
        b'{"time": "1970-01-01T00:00:01Z", "event": "login", "count": 9223372036854775808}',
        b'{"time": "0001-01-01T00:00:00+05:00", "event": "login"}',
        b'{"time": "9999-12-31T23:59:59-05:00", "event": "login"}',
        b"[" * 100_000,
    ],
)
def test_a_damaged_line(line: bytes) -> None:
    with pytest.raises(ValueError):
        decode_entry(line)


def test_values_from_clients_have_a_limited_length() -> None:
    assert len(short("x" * 1_000_000)) < 300 and short("ann") == "ann"


@pytest.mark.parametrize(
    ("peer", "host"),
    [
        ("ipv4:10.0.0.7:5000", "10.0.0.7"),
        ("ipv6:[::1]:5000", "::1"),
        ("ipv6:%5B::1%5D:5000", "::1"),
        ("::1", "::1"),
        ("127.0.0.1", "127.0.0.1"),
        ("unknown", "unknown"),
        ("", ""),
    ],
)
def test_the_address_of_a_client(peer: str, host: str) -> None:
    assert host_of(peer) == host


# --- files --------------------------------------------------------------------------------------------


def test_rotation_keeps_a_limited_number_of_files(tmp_path: Path) -> None:
    files = AuditFiles(tmp_path / "audit.log", SMALL)
    (tmp_path / "audit.log.3").write_text("from before the limit was lowered\n")
    write(files, *range(100))
    assert sorted(path.name for path in tmp_path.iterdir()) == [
        "audit.log",
        "audit.log.1",
        "audit.log.2",
    ]
    assert all(path.stat().st_size <= 2_000 for path in tmp_path.iterdir())
    assert all(path.stat().st_mode & 0o777 == 0o600 for path in tmp_path.iterdir())
    found = numbers(search_all(files))
    assert found == list(range(found[0], 100)) and len(found) > 20
    # After a restart, the log continues.
    files = AuditFiles(tmp_path / "audit.log", SMALL)
    write(files, 100)
    assert numbers(search_all(files))[-2:] == [99, 100]


def test_a_single_file(tmp_path: Path) -> None:
    limits = Limits(audit_file_size_bytes_max=1_000, audit_files_max=1)
    files = AuditFiles(tmp_path / "audit.log", limits)
    write(files, *range(50))
    assert [path.name for path in tmp_path.iterdir()] == ["audit.log"]
    assert numbers(search_all(files))[-1] == 49


@pytest.mark.ci
def test_a_search_continues_while_files_are_rotated(tmp_path: Path) -> None:
    limits = Limits(audit_file_size_bytes_max=2 * READ_SIZE_BYTES, audit_files_max=3)
    files = AuditFiles(tmp_path / "audit.log", limits)
    for first in range(0, 9_000, 500):
        files.write([Entry(change(n), 1_000 + n) for n in range(first, first + 500)])
    assert (tmp_path / "audit.log.1").exists()
    page = files.search(Query())
    assert page.position and page.entries
    found = numbers(page.entries)
    added = 9_000
    while page.position:
        if added < 13_000:
            files.write([Entry(change(n), 1_000 + n) for n in range(added, added + 1_000)])
            added += 1_000
        page = files.search(Query(), page.position)
        found += numbers(page.entries)
    assert found == list(range(found[0], 13_000))


def test_damaged_lines_are_skipped_and_counted(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    files = AuditFiles(path, Limits())
    write(files, 1)
    with path.open("ab") as file:
        # The machine stopped while a line was written.
        file.write(b'{"time": "2026-')
    write(files, 2)
    with path.open("ab") as file:
        file.write(b"\0" * 40_000 + b"\n")
    write(files, 3)
    page = files.search(Query())
    assert numbers(page.entries) == [1, 2, 3]
    assert page.damaged >= 2


def test_deleted_files(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    files = AuditFiles(path, Limits())
    assert files.search(Query()) == ([], "", 0)
    write(files, 1)
    path.unlink()
    write(files, 2)
    assert numbers(search_all(files)) == [2]
    assert files.search(Query(), "123-45").entries == files.search(Query()).entries
    assert files.search(Query(), "nonsense").entries == files.search(Query()).entries


def test_searches(tmp_path: Path) -> None:
    files = AuditFiles(tmp_path / "audit.log", Limits())
    events = {
        "key": Event(kind=DENIED, user="ann", key=b"/a/1"),
        "range": Event(kind=DENIED, user="bob", key=b"/", end=b"/b"),
        "all": Event(kind=DENIED, user="eve", key=b"", end=b""),
        "other": Event(kind=DENIED, user="eve", key=b"/b", end=b"/c"),
        "about ann": Event(kind=CHANGE, user="root", details=(("user", "ann"),)),
    }
    for time_ms, event in enumerate(events.values(), 1_000):
        files.write([Entry(event, time_ms)])

    def found(**query: Any) -> list[str]:
        names = {event: name for name, event in events.items()}
        return [names[entry.event] for entry in search_all(files, Query(**query))]

    assert found() == list(events)
    assert found(prefix=b"/a/") == ["key", "range", "all"]
    assert found(user="ann") == ["key", "about ann"]
    assert found(since_ms=1_003) == ["other", "about ann"]
    assert found(user="ann", prefix=b"/b") == []
    assert found(since_ms=1 << 62) == []


def test_unusable_files(tmp_path: Path) -> None:
    check_file(tmp_path / "audit.log")
    for path, reason in ((tmp_path, "no regular file"), (tmp_path / "no" / "x", "no such folder")):
        with pytest.raises(ConfigError, match=reason):
            check_file(path)


# --- the queue ----------------------------------------------------------------------------------------


async def test_repeated_entries_are_counted(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "audit.log", SMALL)
    for _ in range(10_000):
        log.record(WRONG)
    log.end_period()
    log.record(WRONG)
    await log.close()
    found = AuditFiles(tmp_path / "audit.log", SMALL).search(Query()).entries
    assert [(entry.event, entry.count) for entry in found] == [
        (WRONG, 1),
        (WRONG, 9_999),
        (WRONG, 1),
    ]
    assert found[0].time_ms <= found[1].since_ms <= found[1].time_ms
    log.record(WRONG)  # This has no effect once the log is closed.


@pytest.mark.ci
async def test_a_flood_of_different_entries(tmp_path: Path) -> None:
    """A client can neither fill the disk nor hide the entries of other clients and of operators."""
    log = AuditLog(tmp_path / "audit.log", SMALL)
    for number in range(50_000):
        log.record(Event(kind=DENIED, user="ann", client="10.0.0.7", key=b"%d" % number))
    log.record(WRONG)
    log.record(Event(kind=DENIED, user="bob", client="10.0.0.8", key=b"/b"))
    log.record(change(1))
    found = (await log.search(Query())).entries
    await log.close()
    assert len(found) < 15
    counts: Counter[tuple[str, str, str]] = Counter()
    for entry in found:
        event = entry.event
        counts[event.kind, event.client, event.result] += entry.count
    assert counts == {
        (DENIED, "10.0.0.7", "OK"): 5,
        (DENIED, "10.0.0.7", FURTHER): 49_995,
        (DENIED, "10.0.0.8", FURTHER): 1,
        (LOGIN, "10.0.0.7", "LOGIN_FAILED"): 1,
        (CHANGE, "", "OK"): 1,
    }


async def test_a_full_disk_is_logged_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = AuditLog(tmp_path / "audit.log", Limits())
    log.record(change(1))
    await log.search(Query())
    real_write = os.write

    def write(file: int, content: bytes) -> int:
        # As on a real disk, part of the data still fits.
        if len(content) > 10:
            return real_write(file, content[:10])
        raise OSError(errno.ENOSPC, "No space left on device")

    with capture_logs() as logged:
        with monkeypatch.context() as patched:
            patched.setattr(os, "write", write)
            for number in range(2, 7):
                log.record(change(number))
                await log.search(Query())
        log.record(change(7))
        page = await log.search(Query())
    await log.close()
    assert [line["log_level"] for line in logged] == ["error", "info"]
    assert logged[0]["reason"] == "No space left on device"
    assert not page.damaged
    kinds = [(entry.event.kind, entry.count) for entry in page.entries]
    assert kinds == [(CHANGE, 1), (CHANGE, 1), (LOST, 5)]


async def test_a_slow_disk_delays_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "QUEUE_MAX", 100)
    monkeypatch.setattr(log_module, "END_S", 0.05)
    log = AuditLog(tmp_path / "audit.log", Limits())
    released = asyncio.Event()
    loop = asyncio.get_running_loop()
    real_write = AuditFiles.write

    def write(files: AuditFiles, entries: Any) -> bool:
        asyncio.run_coroutine_threadsafe(released.wait(), loop).result()
        return real_write(files, entries)

    monkeypatch.setattr(AuditFiles, "write", write)
    for number in range(1_000):
        log.record(change(number))
    released.set()
    found = (await log.search(Query())).entries
    assert len(found) == 102
    assert (found[-1].event.kind, found[-1].count) == (LOST, 899)
    released.clear()
    log.record(change(0))
    await log.close()
    released.set()


@pytest.mark.parametrize("part_size", [150, 333, READ_SIZE_BYTES])
@pytest.mark.parametrize("limit", [1, 7, 1000])
def test_search_from_the_end(tmp_path: Path, monkeypatch, part_size: int, limit: int) -> None:
    monkeypatch.setattr(files_module, "READ_SIZE_BYTES", part_size)
    files = AuditFiles(tmp_path / "audit.log", SMALL)
    assert search_all_back(files, Query(), limit) == ([], 0)
    write(files, *range(60))
    kept = numbers(search_all(files))[::-1]
    assert 30 < len(kept) < 60 and search_all_back(files, Query(), limit) == (kept, 0)
    assert search_all_back(files, Query(kind=DENIED), limit) == ([], 0)
    with files.path.open("ab") as file:
        file.write(b"x" * 400)
    found, damaged = search_all_back(files, Query(), limit)
    assert found == kept and damaged


def test_search_from_the_end_continues_after_a_rotation(tmp_path: Path) -> None:
    files = AuditFiles(tmp_path / "audit.log", SMALL)
    write(files, *range(10))
    position = files.search_back(Query(), 3).position
    write(files, *range(10, 30))
    assert numbers(files.search_back(Query(), 3, position).entries) == [6, 5, 4]
    write(files, *range(30, 100))
    assert files.search_back(Query(), 3, position) == ([], "", 0)


async def test_entries_are_found_although_the_machines_clock_is_behind(tmp_path: Path) -> None:
    later_ms = 4_000_000_000_000
    log = AuditLog(tmp_path / "audit.log", SMALL, lambda: later_ms)
    log.record(WRONG)
    await log.close()
    (found,) = AuditFiles(tmp_path / "audit.log", SMALL).search(Query(since_ms=later_ms)).entries
    assert found.time_ms == later_ms


async def test_repeats_hide_no_other_login_and_the_limit_ends_with_its_period(tmp_path) -> None:
    log, most = AuditLog(tmp_path / "audit.log", SMALL), SMALL.audit_entries_per_min_max
    *fleet, late = (Event(kind=LOGIN, user=f"u{number}") for number in range(most + 1))
    for event in [fleet[0]] * 100 + fleet + [late]:
        log.record(event)
    log.end_period()
    log.record(late)
    found = [entry.event for entry in (await log.search(Query())).entries if entry.count == 1]
    await log.close()
    assert found == [*fleet, Event(kind=LOGIN, result=FURTHER), late]
