"""Translates ZooKeeper's write requests to operations for the Raft log, and their results to replies."""

from coordinator.errors import OutcomeUnknown, RequestError, Status
from coordinator.gateways.zookeeper import jute, replies
from coordinator.gateways.zookeeper.protocol import Error, Op, Refusal
from coordinator.gateways.zookeeper.requests import (
    AclEntry,
    Create,
    Multi,
    Request,
    Restore,
    SetAcl,
    SetData,
    Versioned,
)
from coordinator.state.commands import (
    CheckZnode,
    CreateZnode,
    DeleteZnode,
    RestoreZnode,
    SetZnodeAcl,
    SetZnodeData,
    ZnodeOp,
)
from coordinator.state.model import Acl
from coordinator.state.results import ZnodeDone, ZnodeResult
from coordinator.state.znodes.acls import OPEN

_CREATES = frozenset({Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL})
OPS = _CREATES | {Op.DELETE, Op.SET_DATA, Op.SET_ACL, Op.CHECK, Op.MULTI, Op.RESTORE}
ENDING = frozenset[int]({Error.SESSION_EXPIRED, Error.SESSION_MOVED})
"""The errors after which the connection is closed."""

_OPEN_ENTRIES = ((31, b"world", b"anyone"),)


def ops_of(request: Request, session: int) -> tuple[ZnodeOp, ...]:
    """Converts a write request, which `session` has sent, to operations of the state machine."""
    if isinstance(request, Restore):
        numbers = request.version, request.aversion, request.ctime, request.mtime, request.created
        owner = session if request.ephemeral else 0
        return (RestoreZnode(request.path, request.data, _acl(request.acl), *numbers, 0, owner),)
    return tuple(map(_op, request.parts)) if isinstance(request, Multi) else (_op(request),)


def _op(request: Request) -> ZnodeOp:
    if isinstance(request, SetData):
        return SetZnodeData(request.path, request.data, request.version)
    if isinstance(request, Create):
        acl = _acl(request.acl)
        return CreateZnode(request.path, request.data, acl, request.flags, request.ttl_ms or 0)
    if isinstance(request, SetAcl):
        return SetZnodeAcl(request.path, _acl(request.acl), request.version)
    assert isinstance(request, Versioned)
    return (DeleteZnode if request.op == Op.DELETE else CheckZnode)(request.path, request.version)


def _acl(entries: tuple[AclEntry, ...]) -> tuple[Acl, ...]:
    if entries == _OPEN_ENTRIES:
        return OPEN
    return tuple(
        Acl(perms, scheme.decode(errors="replace"), id.decode(errors="replace"))
        for perms, scheme, id in entries
    )


def body_of(request: Request, result: ZnodeResult) -> bytes:
    """Returns the body of the reply to a request. Raises Refusal."""
    error, done = result.error, result.done
    if not isinstance(request, Multi) or error in ENDING:
        if error:
            raise Refusal(error)
        return _body(request.op, done[0])
    if error:
        after = len(request.parts) - len(done) - 1
        codes = [Error.OK] * len(done) + [error] + [Error.RUNTIME_INCONSISTENCY] * after
        return b"".join(map(replies.failed_part, codes)) + replies.MULTI_END
    parts = [
        # Every kind of create that returns a stat is reported as CREATE2.
        replies.part(Op.CREATE2 if op in _CREATES and op != Op.CREATE else op, _body(op, each))
        for op, each in zip((part.op for part in request.parts), done, strict=True)
    ]
    return b"".join(parts) + replies.MULTI_END


def _body(op: int, done: ZnodeDone) -> bytes:
    if op == Op.CREATE:
        return jute.buffer(done.path)
    if done.stat is None:
        return b""
    stat = replies.STAT.pack(*done.stat)
    return jute.buffer(done.path) + stat if op in _CREATES else stat


def code_of(error: RequestError) -> Error | None:
    """Returns ZooKeeper's code for an error, or None if the connection must close so that the client retries."""
    if isinstance(error, OutcomeUnknown) or error.status is Status.UNAVAILABLE:
        return None
    if error.reason == "SESSION_NOT_FOUND":
        return Error.SESSION_EXPIRED
    if error.reason == "LOGIN_FAILED":
        return Error.AUTH_FAILED
    if error.status in (Status.PERMISSION_DENIED, Status.UNAUTHENTICATED):
        return Error.NO_AUTH
    if error.status is Status.RESOURCE_EXHAUSTED and error.reason != "LIMIT_EXCEEDED":
        return None if error.reason.startswith("TOO_MANY_") else Error.QUOTA_EXCEEDED
    if error.status in (Status.INTERNAL, Status.DATA_LOSS):
        return Error.SYSTEM_ERROR
    return Error.BAD_ARGUMENTS
