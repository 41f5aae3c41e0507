"""Lets tokens with Consul's rules `acl` and `operator` use the Consul endpoints that otherwise need the role root.

The two rules are stored as permissions on special keys. Such a permission counts only if it comes from a Consul policy.
Otherwise, any user who may write all keys would become an administrator.
"""

from aiohttp import web

from coordinator.access.user_node import UserNode
from coordinator.gateways.consul.acl.accounts import POLICY
from coordinator.gateways.consul.acl.permissions import ACL, OPERATOR
from coordinator.gateways.consul.calls import Call, Route
from coordinator.state.accounts import Need
from coordinator.state.model import Access


def _needed_for(route: Route) -> tuple[bytes, Access] | None:
    reads = route.method == "GET"
    if route.path.startswith("acl/"):
        return ACL, Access.READ if reads else Access.WRITE
    if route.path == "snapshot" and reads:
        return ACL, Access.WRITE
    if route.path.startswith(("operator/", "agent/force-leave/")) and not reads:
        return OPERATOR, Access.WRITE
    return None


def _has(node: UserNode, key: bytes, access: Access) -> bool:
    accounts = node.state.accounts
    user = accounts.user(node.user)
    if user is None or not node.rights.allow(Need(access, key, key + b"\0")):
        return False
    policies = filter(None, (accounts.role(name) for name in user.roles if name.startswith(POLICY)))
    permissions = (each for policy in policies for each in policy.permissions)
    return any((p.key, p.end) == (key, None) and p.access & access for p in permissions)


async def serve(route: Route, call: Call) -> web.StreamResponse:
    """Calls an endpoint, as root if the caller's `acl` or `operator` rule covers it. Raises RequestError."""
    node, needed = call.node, _needed_for(route)
    if needed is None or node.rights.root or not _has(node, *needed):
        return await route.handler(call)
    # The endpoint runs as root, so the caller's permission must be checked here. Receive the body first, because a
    # caller could delay it until after a revocation. Also catch up with the leader, because this member may not have
    # applied a revocation yet.
    await call.body()
    await node.read(local=False, min_revision=0, deadline=call.deadline)
    call.caller.check()
    if not _has(node, *needed):
        raise node.refusal(None)
    call.node = node.as_root()
    response = await route.handler(call)
    # Check again, because the right may have been revoked while a blocking query waited.
    if needed[1] is Access.READ and not _has(node, *needed):
        raise node.refusal(None)
    return response
