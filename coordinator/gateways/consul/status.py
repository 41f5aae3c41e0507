"""The members of the cluster as Consul's servers."""

from __future__ import annotations

import uuid

from aiohttp import web

from coordinator.gateways.consul.calls import Call, Route, reply


async def leader(call: Call) -> web.Response:
    found = (member.peer.address for member in call.node.members() if member.leader)
    return reply(next(found, ""))


async def peers(call: Call) -> web.Response:
    return reply([member.peer.address for member in call.node.members() if member.peer.voter])


async def raft_configuration(call: Call) -> web.Response:
    call.node.require_user()
    servers = [
        {
            "ID": str(uuid.UUID(int=member.peer.id)),
            "Node": member.peer.name,
            "Address": member.peer.address,
            "Leader": member.leader,
            "ProtocolVersion": "3",
            "Voter": member.peer.voter,
        }
        for member in call.node.members()
    ]
    return reply({"Servers": servers, "Index": call.node.state.revision})


ROUTES = (
    Route("GET", "status/leader", leader),
    Route("GET", "status/peers", peers),
    Route("GET", "operator/raft/configuration", raft_configuration),
)
