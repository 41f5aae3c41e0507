"""Gives users new passwords, for the native API and the HTTP API. All functions raise RequestError.

etcd's API does not come here. As in etcd, it lets only root change a password, and gives none to a user without one.
"""

from coordinator.access.account_changes import change_accounts, hash_password
from coordinator.access.logins import Logins
from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, Status
from coordinator.node.interface import Node
from coordinator.state.commands import ChangePassword, SetPassword
from coordinator.state.model import SET_PASSWORD_VERSION


async def change_password(
    node: UserNode, logins: Logins, name: str, password: str, old_password: str, deadline: float
) -> str:
    """Gives a user a new password, and returns its hash.

    Root may do that for everybody. Other users may change their own, if they prove that they know it: a stolen token
    or certificate must not lock its owner out. `old_password` is empty if the caller gave none.
    """
    node.require_user()
    if name != node.user:
        node.require_root()
    await node.read(local=False, min_revision=0, deadline=deadline)
    root, accounts = node.rights.root, node.state.accounts
    user = accounts.user(name)
    if not root and not (user and user.password_hash):
        raise _refusal("NO_PASSWORD", "you have no password, and only the role root can give one")
    if not root and not old_password:
        raise _refusal("OLD_PASSWORD_REQUIRED", "to change your password, also give the old one")
    if not root and node.state.version < SET_PASSWORD_VERSION:
        raise _too_early("only the role root can change passwords")
    epoch = None
    if old_password and accounts.enabled and user:
        await _check(logins, name, old_password)
        epoch = user.epoch
    password_hash = await hash_password(logins, password)
    change = change_for(node, name, password_hash, epoch)
    await change_accounts(node if root else node.as_root(), change, deadline)
    return password_hash


def change_for(
    node: Node, name: str, password_hash: str, epoch: int | None = None
) -> SetPassword | ChangePassword:
    """Returns the command that sets a password in the cluster's present format; see `SetPassword` for `epoch`."""
    if node.state.version >= SET_PASSWORD_VERSION:
        return SetPassword(name, password_hash, epoch)
    user = node.state.accounts.user(name)
    if user is not None and not user.password_hash:
        raise _too_early("a user who was added without a password can't get one")
    return ChangePassword(name, password_hash)


async def _check(logins: Logins, name: str, password: str) -> None:
    """Checks a password by a login, so that guesses wait in the same queue and enter the audit log."""
    logins.check_size(password)
    try:
        await logins.login(name, password)
    except RequestError as error:
        if error.reason != "LOGIN_FAILED":
            raise
        # Clients would take LOGIN_FAILED for the end of the login with which they asked.
        raise _refusal("WRONG_PASSWORD", "the old password is wrong") from None


def _refusal(reason: str, message: str) -> RequestError:
    return RequestError(Status.PERMISSION_DENIED, reason, message, {"applied": "no"})


def _too_early(what: str) -> RequestError:
    message = f"{what} until the upgrade of the cluster is finalized"
    return RequestError(Status.FAILED_PRECONDITION, "OLD_VERSION", message, {"applied": "no"})
