"""Long-lived tokens, for programs that can't log in, such as Consul's clients. The cluster stores only their hashes."""

import re
import uuid

from coordinator.access.account_changes import change_accounts
from coordinator.access.tokens import hash_of_secret
from coordinator.errors import invalid, too_many_bytes
from coordinator.node.interface import Node
from coordinator.node.serving.failures import error_of
from coordinator.state.accounts import TOKEN_EXISTS
from coordinator.state.commands import AddToken, DeleteToken
from coordinator.state.model import ApiToken

DESCRIPTION_SIZE_BYTES_MAX = 256
_SECRET = re.compile(r"[!-~]{22,256}")
_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


async def create(
    node: Node,
    user: str,
    description: str,
    deadline: float,
    *,
    secret: str = "",
    id: str = "",
    expires_ms: int = 0,
) -> tuple[ApiToken, str]:
    """Returns a new token of a user, and its secret. Raises RequestError.

    `secret` and `id` are random by default; pass them to import a token that programs already have. `expires_ms` is the
    expiry time in milliseconds since 1970, or 0 for a token that never expires.
    """
    if (size := len(description.encode())) > DESCRIPTION_SIZE_BYTES_MAX:
        raise too_many_bytes("the size of the description", size, DESCRIPTION_SIZE_BYTES_MAX)
    # Require a long secret. Secrets are hashed for every request, so the hash function is fast, and a short secret
    # could be found from its hash by brute force.
    if secret and not _SECRET.fullmatch(secret):
        raise invalid("secret", "must be 22 to 256 characters of ASCII, without spaces")
    if id and (id == secret or not _ID.fullmatch(id)):
        raise invalid("id", "must be a UUID in lower case, and differ from the secret")
    secret = secret or str(uuid.uuid4())
    hash = hash_of_secret(secret)
    # Check for a duplicate secret here. The state machine compares the stored hashes, which include the expiry time, so
    # it would miss a duplicate that expires at a different time.
    if (other := node.state.accounts.token_with(hash)) and (expires_ms or other[1].expires_ms):
        raise error_of(TOKEN_EXISTS)
    hash += expires_ms.to_bytes(8) if expires_ms else b""
    token = ApiToken(id or str(uuid.uuid4()), hash, description, node.clock.now_ms())
    await change_accounts(node, AddToken(user, token), deadline)
    return token, secret


async def revoke(node: Node, id: str, deadline: float) -> None:
    """Deletes a token. Raises RequestError."""
    await change_accounts(node, DeleteToken(id), deadline)
