"""Gives a user the role root and a new password, at the request of whoever can write to a node's data folder.

This gives that person no new power, as the data folder contains the secret that signs tokens. The request is a file in
the folder, so no network port accepts it.
"""

import asyncio
import os
import time
from pathlib import Path
from typing import NoReturn

import msgspec
import structlog

from coordinator.access.changes import change
from coordinator.access.passwords import change_for
from coordinator.access.user_node import UserNode
from coordinator.audit.log import Record
from coordinator.errors import RequestError, Status
from coordinator.node.serving.failures import unwrap
from coordinator.state.accounts import ROOT
from coordinator.state.commands import AccountChange, AddUser, ChangeAccounts, GrantRole
from coordinator.state.model import SYSTEM_NAME
from coordinator_common.files import private

REQUEST = "regain-root.request"
REPLY = "regain-root.reply"
SIZE_BYTES_MAX = 4096
CHECK_S = 1.0

log = structlog.get_logger()


class Request(msgspec.Struct, frozen=True):
    """The request that `coordinator regain-root` writes to the data folder."""

    id: str
    user: str
    password_hash: str
    expires_s: float
    """The expiry time in seconds since 1970.

    If the command is killed and leaves its request file behind, the request must not take effect much later.
    """


class Reply(msgspec.Struct, frozen=True):
    """The outcome of a request."""

    id: str
    error: str = ""


def take(file: Path) -> bytes | None:
    """Deletes a file and returns its content.

    Returns None if the file can't be read or deleted, or belongs neither to root nor to the folder's owner.
    """
    try:
        with open(os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as opened:
            owner, content = os.fstat(opened.fileno()).st_uid, opened.read(SIZE_BYTES_MAX)
        file.unlink()
        return content if owner in (0, file.parent.stat().st_uid) else None
    except OSError:
        return None


async def answer_requests(node: UserNode, data_dir: Path, record: Record) -> NoReturn:
    """Polls for requests and executes them, while authentication is on. `node` must have all permissions."""
    changed = asyncio.Event()
    node.on_accounts_change(lambda _: changed.set())
    while True:
        while not node.state.accounts.enabled:
            await changed.wait()
            changed.clear()
        await asyncio.sleep(CHECK_S)
        if (content := await asyncio.to_thread(take, data_dir / REQUEST)) is None:
            continue
        try:
            request = msgspec.json.decode(content, type=Request)
        except ValueError, msgspec.DecodeError:
            log.warning("a request to regain root can't be read, and is ignored")
            continue
        event, reply = change("regain root", name=request.user), Reply(request.id)
        try:
            await _regain(node, request)
        except RequestError as error:
            event = msgspec.structs.replace(event, result=error.reason)
            reply = Reply(request.id, str(error))
        record(msgspec.structs.replace(event, user=SYSTEM_NAME))
        log.warning(
            "a request to regain root was made on this machine",
            user=request.user,
            result=event.result,
        )
        await asyncio.to_thread(private.replace, data_dir / REPLY, msgspec.json.encode(reply))


async def _regain(node: UserNode, request: Request) -> None:
    """Creates the user or changes its password, and grants it the role root. Raises RequestError."""
    name, deadline = request.user, node.timing.deadline()
    if time.time() > request.expires_s:
        raise RequestError(Status.DEADLINE_EXCEEDED, "EXPIRED", "the request has expired")
    if len(name.encode()) > node.limits.account_name_size_bytes_max:
        raise RequestError(Status.INVALID_ARGUMENT, "INVALID_NAME", "the name is too long")
    await node.read(local=False, min_revision=0, deadline=deadline)
    if node.state.accounts.user(name) is None:
        password: AccountChange = AddUser(name, request.password_hash)
    else:
        password = change_for(node, name, request.password_hash)
    for each in (password, GrantRole(name, ROOT)):
        outcome = await node.propose(ChangeAccounts(each), deadline)
        unwrap(outcome.result)
