"""Copies the znodes of a live ZooKeeper, follows their changes, and compares both trees.

ZooKeeper has no snapshots for clients, and its events only name a path. So each step reads a znode on both sides and
writes it if it differs. Steps can be repeated in any order, which is all that a lost connection requires.
"""

from __future__ import annotations

import contextlib
import logging
import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.handlers.threading import KazooTimeoutError

from coordinator.gateways.zookeeper.protocol import IMPORT_SCHEME, Op
from coordinator.gateways.zookeeper.requests import Restore, encode_restore
from coordinator.tools.migration.report import Report, StoreError, difference_of
from coordinator_client._shared.tls import Tls

CALL_S = 30.0
SESSION_S = 30.0
TOGETHER = 200
"""Znodes that are read and written at a time."""
IDLE_S = 0.1
BUILT_IN = "/zookeeper"
_LOST = (exceptions.ConnectionLoss, exceptions.SessionExpiredError, exceptions.SessionMovedError)


@dataclass(frozen=True)
class Ensemble:
    """Where a tree is, and how to log in there."""

    name: str
    """For messages."""
    endpoints: Sequence[str]
    tls: Tls | None
    auth: Sequence[tuple[str, str]]
    """Schemes with their credentials."""


@contextlib.contextmanager
def _connected(ensemble: Ensemble) -> Iterator[Any]:
    tls = ensemble.tls or Tls()
    files = {"ca": tls.ca_file, "certfile": tls.cert_file, "keyfile": tls.key_file}
    # kazoo's own messages would only repeat the error.
    logging.getLogger("kazoo").addHandler(logging.NullHandler())
    client = KazooClient(
        ",".join(ensemble.endpoints), SESSION_S, use_ssl=ensemble.tls is not None, **files
    )
    try:
        try:
            client.start(CALL_S)
            for scheme, credentials in ensemble.auth:
                client.add_auth(scheme, credentials)
        except KazooTimeoutError:
            raise StoreError(
                f"{ensemble.name} does not answer at {','.join(ensemble.endpoints)}"
            ) from None
        except exceptions.KazooException:
            importing = any(scheme == IMPORT_SCHEME for scheme, _ in ensemble.auth)
            raise StoreError(
                f"{ensemble.name} refuses the import: turn on zookeeper_import, or give a --user with the role root"
                if importing
                else f"{ensemble.name} refuses the name or the password"
            ) from None
        yield client
    finally:
        client.stop()
        client.close()


class _Znode(NamedTuple):
    request: Restore
    """All that is copied of it."""
    children: list[str]


class _Restore(NamedTuple):
    """A request as kazoo sends it."""

    request: Restore
    type: int = Op.RESTORE

    def serialize(self) -> bytes:
        return encode_restore(self.request)

    @classmethod
    def deserialize(cls, data: bytes, offset: int) -> bool:
        return True


def _read(client: Any, paths: Sequence[str], watch: object = None) -> list[_Znode | None]:
    asked = [
        (client.get_async(p, watch), client.get_acls_async(p), client.get_children_async(p, watch))
        for p in paths
    ]
    return [_znode(path, *answers) for path, answers in zip(paths, asked, strict=True)]


def _znode(path: str, *answers: Any) -> _Znode | None:
    try:
        (data, stat), (acl, _), names = (answer.get(timeout=CALL_S) for answer in answers)
    except exceptions.NoNodeError:
        return None
    except exceptions.NoAuthError:
        raise _no_access(path) from None
    # Without the right ADMIN, digests are masked.
    if any(each.id.scheme == "digest" and each.id.id.endswith(":x") for each in acl):
        raise _no_access(path)
    request = Restore(
        Op.RESTORE,
        path.encode(),
        (data or None) if path == "/" else data,
        tuple((each.perms, each.id.scheme.encode(), each.id.id.encode()) for each in acl),
        stat.version,
        stat.aversion,
        stat.ctime,
        stat.mtime,
        # Clients see creations and deletions of children in one number.
        max((stat.cversion + stat.numChildren) // 2, 0),
        bool(stat.ephemeralOwner),
    )
    children = (f"{path.rstrip('/')}/{name}" for name in names)
    return _Znode(request, [child for child in children if child != BUILT_IN])


def _no_access(path: str) -> StoreError:
    return StoreError(
        f"the ACL of {path} does not allow reading all of it: give its owner or the super user with --zookeeper-digest"
    )


class _Mirror:
    def __init__(self, source: Any, target: Any, root: str) -> None:
        self._source, self._target, self._root = source, target, root
        self._changed: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        """Paths from events; None: a connection was lost, and with it watches or ephemeral znodes."""
        self._watch: Callable[[Any], None] | None = None
        self._known: set[str] = set()

    def watch(self) -> None:
        """Makes later copies notice changes."""
        self._watch = lambda event: self._changed.put(event.path)
        for client in (self._source, self._target):
            client.add_listener(lambda state: self._changed.put(None))

    def copy_all(self) -> int:
        """Returns the number of znodes that it changed."""
        self._known.clear()
        self._target.ensure_path(self._root.rpartition("/")[0] or "/")
        return self._copy([self._root])

    def copy_changes(self) -> int:
        """Like `copy_all`, for what has changed; waits a moment if nothing has."""
        try:
            paths = {self._changed.get(timeout=IDLE_S)}
        except queue.Empty:
            return 0
        while not self._changed.empty():
            paths.add(self._changed.get())
        try:
            # In reverse, parents come last, and so are taken first.
            known = sorted(filter(None, paths), reverse=True)
            return self.copy_all() if None in paths else self._copy(known)
        except (*_LOST, KazooTimeoutError):
            self._changed.put(None)
            return 0

    def _copy(self, waiting: list[str]) -> int:
        changed = 0
        while waiting:
            paths = waiting[: -TOGETHER - 1 : -1]
            del waiting[-TOGETHER:]
            written = []
            pairs = _read(self._source, paths, self._watch), _read(self._target, paths)
            for path, wanted, found in zip(paths, *pairs, strict=True):
                if wanted is None:
                    changed += self._delete(path)
                    continue
                self._known.add(path)
                present = set(found.children if found else ())
                changed += sum(map(self._delete, present.difference(wanted.children)))
                waiting += [c for c in wanted.children if c not in self._known or c not in present]
                if found is None or found.request != wanted.request:
                    written.append(result := self._target.handler.async_result())
                    self._target._call(_Restore(wanted.request), result)
            for result in written:
                # The parent was deleted meanwhile, which a later step copies.
                with contextlib.suppress(exceptions.NoNodeError):
                    result.get(timeout=CALL_S)
                    changed += 1
        return changed

    def _delete(self, path: str) -> int:
        self._known.discard(path)
        if self._target.exists(path) is None:
            return 0
        self._target.delete(path, recursive=True)
        return 1

    def compare(self, report: Report) -> None:
        self._target.sync("/")
        waiting = [self._root]
        while waiting:
            paths = waiting[-TOGETHER:]
            del waiting[-TOGETHER:]
            pairs = _read(self._source, paths), _read(self._target, paths)
            for path, *both in zip(paths, *pairs, strict=True):
                report.count(difference_of(path, *(each and each.request for each in both)))
                waiting += {child for each in both if each for child in each.children}


def mirror(
    source: Ensemble,
    target: Ensemble,
    root: str,
    copied: Callable[[int], None],
    *,
    stop: threading.Event | None,
    overwrite: bool,
) -> Report:
    """Copies the tree at `root`, follows it until `stop` is set (None: not at all), and compares. Raises StoreError."""
    report = Report()
    with _connected(source) as theirs, _connected(target) as ours:
        try:
            if theirs.exists(root) is None:
                raise StoreError(f"{source.name} has no znode {root}")
            (found,) = _read(ours, [root])
            if found is not None and (found.children or found.request.data) and not overwrite:
                raise StoreError(
                    f"{target.name} has znodes there already; --overwrite replaces them"
                )
            mirroring = _Mirror(theirs, ours, root)
            if stop is not None:
                mirroring.watch()
            report.copied = mirroring.copy_all()
            copied(report.copied)
            if stop is not None:
                while not stop.is_set():
                    report.followed += mirroring.copy_changes()
                # A new ACL causes no event.
                theirs.sync("/")
                report.followed += mirroring.copy_all()
            mirroring.compare(report)
        except exceptions.NoAuthError:
            raise StoreError(
                f"{target.name} refuses the import: the user needs the role root"
            ) from None
        except (exceptions.KazooException, KazooTimeoutError) as error:
            raise StoreError(
                f"the copy failed with {type(error).__name__}; --overwrite continues it"
            ) from None
    return report
