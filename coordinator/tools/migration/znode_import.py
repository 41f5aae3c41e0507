"""Writes znodes into Coordinator, with their versions, times and sequence numbers."""

from collections.abc import Callable, Iterator, Sequence

from kazoo import exceptions

from coordinator.gateways.zookeeper.protocol import RESTORE_EXTRA_BYTES, RESTORED_TIME_MS_MAX, Op
from coordinator.gateways.zookeeper.requests import Restore, encode_restore
from coordinator.state.model import Acl
from coordinator.state.znodes import acls
from coordinator.state.znodes.paths import DEPTH_MAX, is_path
from coordinator.tools.migration.ensemble import Ensemble, Znode
from coordinator.tools.migration.systems import Refused, Space, Step, StoreError
from coordinator.tools.migration.znodes import TOGETHER, created_below

HEADER_BYTES = 8
SET_DATA_BYTES = 20
"""The size of a client's `setData` request, excluding the path and the data."""
INT_MAX = (1 << 31) - 1
BATCH_SIZE_BYTES_MAX = 4 << 20


def _request(path: str, znode: Znode) -> Restore:
    stat = znode.stat
    return Restore(
        Op.RESTORE,
        path.encode(),
        (znode.data or None) if path == "/" else znode.data,
        tuple((e.perms, e.id.scheme.encode(), (e.id.id or "").encode()) for e in znode.acl),
        stat.version & INT_MAX,
        stat.aversion & INT_MAX,
        min(max(stat.ctime, 0), RESTORED_TIME_MS_MAX),
        min(max(stat.mtime, 0), RESTORED_TIME_MS_MAX),
        created_below(stat),
        bool(stat.ephemeralOwner),
    )


class Restorer:
    """Writes znodes into Coordinator. Implements `znodes.Writer`."""

    lost: tuple[str, ...] = ()
    blind_spots = "zxids, sessions, and whether a znode is a container or has a TTL, which ZooKeeper does not show"

    def __init__(self, target: Ensemble, warn: Callable[[str], None]) -> None:
        """Raises StoreError if the target does not allow imports."""
        self._target, self._warn = target, warn
        self._limits = target.limits()

    def space(self) -> Space:
        return Space(self._limits["state_size_bytes"], self._limits["state_size_bytes_max"])

    def plan(self, step: Step, path: str, wanted: Znode, found: Znode | None) -> bool:
        request, stat = _request(path, wanted), wanted.stat
        for subject in (each.id.id for each in wanted.acl if each.id.scheme == "x509"):
            self._warn(
                f"warning: ACLs name the x509 subject {subject!r}. A client whose certificate for "
                f"{self._target.name} has another subject loses this access: add its new subject to these ACLs"
            )
        numbers = "version", "aversion", "ctime", "mtime"
        if lost := [name for name in numbers if getattr(request, name) != getattr(stat, name)]:
            step.loss = f"not its {' and '.join(lost)}, for which the target has no such value"
        if found is not None and _request(path, found) == request:
            # An ephemeral copy from an earlier run must be rewritten, or it would vanish with that run's session.
            return found.stat.ephemeralOwner in (0, self._target.session)
        if not is_path(request.path):
            raise Refused(
                f"its path has more than {DEPTH_MAX} levels, or a character that is not allowed"
            )
        acl = tuple(Acl(perms, scheme.decode(), id.decode()) for perms, scheme, id in request.acl)
        if acls.to_store(acl, ()) is None:
            schemes = ", ".join(sorted({each.scheme for each in acl}))
            raise Refused(f"its ACL is too long, or not valid in {self._target.name} ({schemes})")
        self._check_size(request)
        return False

    def _check_size(self, request: Restore) -> None:
        size = max(
            SET_DATA_BYTES + len(request.path) + len(request.data or b""),
            HEADER_BYTES + len(encode_restore(request)) - RESTORE_EXTRA_BYTES,
        )
        least = {
            "zookeeper_request_size_bytes_max": size,
            "request_size_bytes_max": size,
            "key_size_bytes_max": self._limits["prefix_size_bytes"] + len(request.path),
        }
        if needs := {name: each for name, each in least.items() if each > self._limits[name]}:
            raise Refused(f"it is too large for {self._target.name}", needs)

    def write(self, znodes: Sequence[tuple[str, Znode]]) -> Iterator[Refused | None]:
        batch: list[bytes] = []
        size = 0
        for path, znode in znodes:
            body = encode_restore(_request(path, znode))
            if len(batch) == TOGETHER or size > BATCH_SIZE_BYTES_MAX:
                yield from self._send(batch)
                batch, size = [], 0
            batch.append(body)
            size += len(body)
        yield from self._send(batch)

    def _send(self, bodies: Sequence[bytes]) -> Iterator[Refused | None]:
        for answer in [self._target.send(Op.RESTORE, body) for body in bodies]:
            try:
                self._target.result(answer)
            except Refused as refusal:
                if isinstance(refusal.__cause__, exceptions.NoAuthError):
                    name = self._target.name
                    raise StoreError(
                        f"{name} refuses the import: the user needs the role root"
                    ) from None
                orphan = isinstance(refusal.__cause__, exceptions.NoNodeError)
                yield Refused("its parent is left out") if orphan else refusal
            else:
                yield None
