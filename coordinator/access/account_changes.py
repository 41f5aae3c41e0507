"""Changes users and roles, for both the native API and the HTTP API. All functions raise RequestError."""

from coordinator.access.logins import Logins
from coordinator.errors import invalid, too_many_bytes
from coordinator.node.interface import Node
from coordinator.node.serving.failures import error_of
from coordinator.state.commands import AccountChange, ChangeAccounts
from coordinator.state.results import Code, Failure

_UNKNOWN_TOKEN_ID = Failure(
    Code.TOKEN_NOT_FOUND,
    "the token does not exist under this id, so nothing was changed. A token's id is not its secret: "
    "`coordctl token list` shows the ids",
)
"""This message keeps a caller who passes a leaked secret as the id from believing that the token is already revoked."""


async def change_accounts(node: Node, change: AccountChange, deadline: float) -> int:
    """Proposes a change of users or roles, and returns the store's revision after it."""
    outcome = await node.propose(ChangeAccounts(change), deadline)
    if isinstance(result := outcome.result, Failure):
        raise error_of(_UNKNOWN_TOKEN_ID if result.code is Code.TOKEN_NOT_FOUND else result)
    return outcome.revision


def check_name(node: Node, name: str) -> None:
    """Refuses the name of a new user or role if it is too long."""
    size, size_max = len(name.encode()), node.limits.account_name_size_bytes_max
    if size > size_max:
        raise too_many_bytes("the size of the name", size, size_max)


async def hash_password(logins: Logins, password: str) -> str:
    """Returns the hash of a new password."""
    if not password:
        raise invalid("password", "is empty")
    logins.check_size(password)
    return await logins.hash(password)
