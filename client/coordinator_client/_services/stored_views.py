"""Stores keys in a file, so that a program can start with its last known instances or settings if no node answers.

The file contains one JSON object with its format and version, and all keys as of one revision. The keys are stored
unfiltered, and each program that reads the file applies its own filters, such as a tag or a zone. The file is always
replaced as a whole: a reader gets either the old or the new content. If several programs use the same file, the last
write wins.

A view writes the file at most once a second and when it is closed, but never with stale data. Unless `keep_wait_s` is
set, a view opens from the file only after trying every endpoint, in at least three attempts. That takes 1 s if all
refuse, and up to 2 s (40 % of the client's timeout) for each silent one. Further views wait 1 s.
"""

import contextlib
import json
import os
import stat
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from coordinator_client._model.values import EventBatch, KeyValue, apply_batch
from coordinator_client._services.instances import service_prefix
from coordinator_client.errors import InvalidArgument
from coordinator_common import validation
from coordinator_common.files import private
from coordinator_common.logs import log as _log
from coordinator_common.sizes import over_limit, size_text

FORMAT = "coordinator-view"
VERSION = 1
FILE_SIZE_BYTES_MAX = 64 * 1024 * 1024
LEFT_AFTER_S = 600.0
"""The age at which a temporary file is assumed to be left over from a program that was killed."""

_NUMBERS = ("create_revision", "mod_revision", "version", "session")


class Unstorable(Exception):
    """The keys can't be stored; the message says why."""


class Unusable(Exception):
    """The file does not contain the wanted keys; the message says why."""


@dataclass(frozen=True)
class StoredView:
    """The keys of a service, or of a configuration, as of one revision."""

    service: str
    """The name of the service, or a description of the configuration."""
    revision: int
    kvs: tuple[KeyValue, ...]
    time_s: float = field(default=0.0, compare=False)
    """When the file was written, in seconds since 1970; 0 if unknown."""

    def batch(self) -> EventBatch:
        """Returns the keys in the form of a watch's snapshot."""
        return EventBatch(self.revision, snapshot=True, kvs=self.kvs)


class KeyCopy:
    """The current keys of a service. They are updated from a watch that starts with a snapshot."""

    def __init__(self, service: str) -> None:
        self._service = service
        self._kvs: dict[bytes, KeyValue] = {}
        self._revision = 0

    def apply(self, batch: EventBatch) -> None:
        """Applies a snapshot, or all events of one revision."""
        self._kvs = apply_batch(self._kvs, batch)
        self._revision = batch.revision

    def view(self) -> StoredView:
        """Returns the current keys."""
        return StoredView(self._service, self._revision, tuple(self._kvs.values()))


def path_of(path: str | os.PathLike[str]) -> Path:
    """Returns the absolute path of the file; raises InvalidArgument unless it can be a file in an existing folder."""
    try:
        found = Path(path).absolute()
        fine = (
            "\0" not in str(found)
            and found.parent.is_dir()
            and (found.is_file() or not found.exists())
        )
    except TypeError, ValueError:
        raise InvalidArgument(f"keep_in is {validation.shown(path)}, not a path") from None
    if not fine:
        raise InvalidArgument(
            f"keep_in is {validation.shown(path)}, not a file in an existing folder"
        )
    return found


def encode(view: StoredView) -> bytes:
    """Returns the content of a file; raises Unstorable if it would be too large."""
    fields = {
        "format": FORMAT,
        "version": VERSION,
        "service": view.service,
        "revision": view.revision,
        "time": time.time(),
        "keys": [
            {"key": _to_text(kv.key), "value": _to_text(kv.value)}
            | {name: getattr(kv, name) for name in _NUMBERS}
            for kv in view.kvs
        ],
    }
    content = json.dumps(fields, separators=(",", ":")).encode()
    if len(content) > FILE_SIZE_BYTES_MAX:
        raise Unstorable(f"it has {over_limit(len(content), FILE_SIZE_BYTES_MAX)}")
    return content


def decode(service: str, content: bytes, prefixes: Sequence[str] = ()) -> StoredView:
    """Parses the content of a file; raises Unusable if it is damaged or was not written for `service`.

    Every key must begin with one of `prefixes`. The default is the prefix of the service's keys.
    """
    try:
        fields: Any = json.loads(content)
    except ValueError, RecursionError:
        raise Unusable("it is damaged, or not a stored view") from None
    if not isinstance(fields, dict) or fields.get("format") != FORMAT:
        raise Unusable("it is not a stored view")
    if fields.get("version") != VERSION:
        raise Unusable(f"it has the unknown version {validation.shown(fields.get('version'))}")
    if fields.get("service") != service:
        raise Unusable(f"it is for service {validation.shown(fields.get('service'))}")
    starts = tuple(each.encode() for each in prefixes or (service_prefix(service),))
    try:
        revision = validation.whole(fields["revision"], "revision")
        kvs = tuple(_read_key(entry) for entry in fields["keys"])
        time_s = float(fields.get("time", 0))
    except InvalidArgument, AttributeError, KeyError, TypeError, ValueError:
        raise Unusable("it is damaged") from None
    if not all(kv.key.startswith(starts) for kv in kvs):
        raise Unusable("it contains keys of another service")
    return StoredView(service, revision, kvs, time_s)


def _read_key(entry: dict[str, Any]) -> KeyValue:
    numbers = [validation.whole(entry[name], name) for name in _NUMBERS]
    return KeyValue(_bytes(entry["key"]), _bytes(entry["value"]), *numbers)


def _to_text(value: bytes) -> str:
    # surrogateescape preserves bytes that are not valid UTF-8, so that `_bytes` can restore them.
    return value.decode(errors="surrogateescape")


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def load(path: Path, service: str, prefixes: Sequence[str] = ()) -> StoredView | None:
    """Returns the view in a file, or None if there is no file. See `decode` for the arguments.

    If the file can't be used, this logs a warning and returns None.
    """
    _tidy(path)
    try:
        content = _read(path)
        return None if content is None else decode(service, content, prefixes)
    except (OSError, Unusable) as error:
        _log.warning("the stored view of %s in %s is passed over: %s", service, path, error)
        return None


def _tidy(path: Path) -> None:
    """Removes temporary files of programs that were killed while they wrote."""
    for left in private.drafts_of(path):
        with contextlib.suppress(OSError):
            if time.time() - left.stat().st_mtime > LEFT_AFTER_S:
                left.unlink()


def _read(path: Path) -> bytes | None:
    # Without O_NONBLOCK, opening a named pipe would wait for a writer.
    try:
        number = os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0))
    except FileNotFoundError:
        return None
    with open(number, "rb") as file:
        status = os.fstat(number)
        if not stat.S_ISREG(status.st_mode):
            raise Unusable("it is not a regular file")
        content = file.read(FILE_SIZE_BYTES_MAX + 1)
    if len(content) > FILE_SIZE_BYTES_MAX:
        raise Unusable(f"it has more than {size_text(FILE_SIZE_BYTES_MAX)}")
    return content


def save(path: Path, view: StoredView) -> None:
    """Replaces the file atomically and durably; only this user can read it. Raises Unstorable or OSError."""
    private.replace(path, encode(view))
