"""Creates the accounts with which clients log in."""

from coordinator_client import aio

WAIT_S = 10


async def prepare(root: aio.Client) -> None:
    """Adds root and ann, who may use /a/, and turns authentication on."""
    await root.add_user("root", "top")
    await root.grant_role("root", "root")
    await root.add_user("ann", "secret")
    await root.add_role("shop")
    await root.grant_permission("shop", "read-write", "/a/", prefix=True)
    await root.grant_role("ann", "shop")
    await root.enable_auth()
