"""Describes ZooKeeper's writes as the operations on keys that they amount to. ACLs are checked separately."""

from coordinator.state import commands as c
from coordinator.state.description import Description, Proposer
from coordinator.state.model import DETAILS_VERSION
from coordinator.state.znodes.acls import OPEN
from coordinator.state.znodes.operations import EPHEMERAL_MODES, SEQUENTIAL_MODES

_WRITE_ALL_KEYS = c.DeleteRange(c.Selector(b"", b""))


def describe_write(command: c.WriteZnodes, prefix: bytes) -> Description:
    ops = tuple([_as_op(op, prefix + op.path, command.session) for op in command.ops])
    restores, effect = any(isinstance(op, c.RestoreZnode) for op in command.ops), c.Txn((), ops)
    puts = [op for op in ops if isinstance(op, c.Put)]
    return Description(
        Proposer.USER,
        command.author,
        access=c.Txn((), (_WRITE_ALL_KEYS, *ops)) if restores else effect,
        effect=effect,
        puts=puts,
        numbered_in=command.session,
        sessions=[put.session for put in puts if put.session],
        adds_details=any(getattr(op, "acl", OPEN) != OPEN for op in command.ops),
        version=DETAILS_VERSION,
    )


def describe_resume(command: c.ResumeZnodes, _: bytes) -> Description:
    return Description(
        Proposer.USER, command.author, numbered_in=command.session, version=DETAILS_VERSION
    )


def _as_op(op: c.ZnodeOp, key: bytes, session: int) -> c.Op:
    if isinstance(op, c.CreateZnode):
        owner = session if op.mode in EPHEMERAL_MODES else 0
        return c.Put(key, op.data or b"", owner, sequence=op.mode in SEQUENTIAL_MODES)
    if isinstance(op, c.SetZnodeData):
        return c.Put(key, op.data or b"")
    if isinstance(op, c.RestoreZnode):
        return c.Put(key, op.data or b"", op.session)
    if isinstance(op, c.SetZnodeAcl):
        return c.Put(key, b"", keep_value=True)
    if isinstance(op, c.DeleteZnode):
        return c.DeleteRange(c.Selector(key))
    return c.Range(c.Selector(key))
