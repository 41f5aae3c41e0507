"""The endpoints `acl/token…`, for the cluster's API tokens. In place of policies, a token names its user."""

from __future__ import annotations

from datetime import UTC, datetime

from aiohttp import web

from coordinator.access import api_tokens
from coordinator.access.tokens import hash_of_secret
from coordinator.gateways.consul.blocking import Answer, LongList
from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.documents import Document
from coordinator.gateways.consul.durations import Duration
from coordinator.gateways.consul.errors import ConsulError
from coordinator.state.accounts import ROOT
from coordinator.state.model import ApiToken

MANAGEMENT = ("global-management", "00000000-0000-0000-0000-000000000001")
"""Name and id of Consul's policy that allows everything."""
DOCUMENT_SIZE_BYTES = 2048
"""This much JSON is encoded in about the same time as a token."""


class Link(Document):
    id: str = ""
    name: str = ""


class NewToken(Document):
    accessor_id: str = ""
    secret_id: str = ""
    description: str = ""
    policies: tuple[Link, ...] = ()
    roles: tuple[Link, ...] = ()
    service_identities: tuple[Link, ...] = ()
    node_identities: tuple[Link, ...] = ()
    expiration_ttl: Duration = Duration(0)
    expiration_time: str = ""


async def create(call: Call) -> web.Response:
    call.node.require_root()
    wanted = await call.document(NewToken)
    names = {link.name or link.id for link in (*wanted.policies, *wanted.roles)}
    if len(names) != 1 or wanted.service_identities or wanted.node_identities:
        raise ConsulError(400, "A token acts as one user: give its name as the only policy")
    if wanted.expiration_ttl or wanted.expiration_time:
        raise ConsulError(400, "Tokens don't expire: delete one when it is no longer needed")
    user = ROOT if names <= {*MANAGEMENT} else names.pop()
    token, secret = await api_tokens.create(
        call.node,
        user,
        wanted.description,
        call.deadline,
        secret=wanted.secret_id,
        id=wanted.accessor_id,
    )
    return reply(_document_of((user, token)) | {"SecretID": secret})


async def delete(call: Call) -> web.Response:
    call.node.require_root()
    await call.read()
    if call.node.state.accounts.token(call.name) is not None:
        await api_tokens.revoke(call.node, call.name, call.deadline)
    return reply(True)


async def get(call: Call) -> web.Response:
    call.node.require_root()

    def look() -> Answer:
        accounts = call.node.state.accounts
        if (found := accounts.token(call.name)) is None:
            raise ConsulError(403, "ACL not found")
        return Answer(_document_of(found), index=accounts.revision)

    return await call.query(look)


async def get_own(call: Call) -> web.Response:
    await call.read()
    secret = call.caller.metadata.get("token", "")
    found = call.node.state.accounts.token_with(hash_of_secret(secret))
    if found is None:
        raise ConsulError(403, "ACL not found")
    return await call.respond(Answer(_document_of(found) | {"SecretID": secret}))


async def list_tokens(call: Call) -> web.Response:
    def look() -> Answer:
        call.node.require_root()
        accounts = call.node.state.accounts
        found = accounts.tokens()
        document = LongList(found, _document_of, DOCUMENT_SIZE_BYTES * len(found))
        return Answer(document, index=accounts.revision)

    return await call.query(look)


def _document_of(found: tuple[str, ApiToken]) -> dict[str, object]:
    user, token = found
    return {
        "AccessorID": token.id,
        "Description": token.description,
        "Policies": [{"ID": user, "Name": user}],
        "Local": False,
        "CreateTime": datetime.fromtimestamp(token.created_ms // 1000, UTC),
    }


ROUTES = (
    Route("PUT", "acl/token", create),
    Route("GET", "acl/token/self", get_own),
    Route("GET", "acl/token/*", get),
    Route("DELETE", "acl/token/*", delete),
    Route("GET", "acl/tokens", list_tokens),
)
