"""Serves `status/…`, `operator/…` and `agent/metrics`, which present the cluster's members as Consul servers."""

import uuid

from aiohttp import web

from coordinator.catalog.instances import NODES
from coordinator.catalog.interface import CLUSTER_ID
from coordinator.consensus.interface import Remove
from coordinator.gateways.consul.blocking import Answer
from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.metrics import metrics_reply
from coordinator.plugins.interface import Host
from coordinator.work.steps import TimeSlicer


async def leader(call: Call) -> web.Response:
    return reply(leader_of(call))


def leader_of(call: Call) -> str:
    """Returns the address of the leader, or an empty string if no leader is known."""
    return next((member.peer.address for member in call.node.members() if member.leader), "")


async def peers(call: Call) -> web.Response:
    response = reply([member.peer.address for member in call.node.members() if member.peer.voter])
    if cluster_id := call.node.state.cluster_id:
        response.headers[CLUSTER_ID] = f"{cluster_id:x}"
    return response


async def raft_configuration(call: Call) -> web.Response:
    call.node.require_user()
    servers = [
        {
            "ID": server_id(member.peer.id),
            "Node": member.peer.name,
            "Address": member.peer.address,
            "Leader": member.leader,
            "ProtocolVersion": "3",
            "Voter": member.peer.voter,
        }
        for member in call.node.members()
    ]
    return reply({"Servers": servers, "Index": call.node.state.revision})


async def remove_peer(call: Call) -> web.Response:
    call.node.require_root()
    if call.has("id") == call.has("address"):
        raise ConsulError(400, "Must specify either ?id or ?address")
    await call.node.change_members(Remove(_named(call)), force=False, deadline=call.deadline)
    return reply()


async def transfer_leader(call: Call) -> web.Response:
    call.node.require_root()
    await call.node.transfer_leadership(_named(call) if call.text("id") else None, call.deadline)
    return reply({"Success": True})


def _named(call: Call) -> int:
    """Returns the id of the member that the parameter `id` or `address` names. Raises ConsulError."""
    for member in call.node.members():
        if (
            call.text("id") == server_id(member.peer.id)
            or call.text("address") == member.peer.address
        ):
            return member.peer.id
    text = (call.text("id") or call.text("address"))[:300]
    raise ConsulError(500, f"{text!r} was not found in the Raft configuration")


def server_id(member: int) -> str:
    """Returns the id under which Consul's clients know a member."""
    return str(uuid.UUID(int=member))


async def keyring(call: Call) -> web.Response:
    """Fails with the error that Consul returns when gossip encryption is off."""
    call.node.require_user()
    what = "Keyring is empty" if call.request.method == "GET" else "No keyring to modify"
    why = "there is no gossip; nodes and agents use TLS"
    raise ConsulError(500, f"{what} (encryption not enabled): {why}")


async def metrics(host: Host, call: Call) -> web.Response:
    call.node.require_user()
    samples = (sample for family in host.collect() for sample in family.samples)
    return metrics_reply(call.request, ((s.name, s.labels, s.value) for s in samples))


async def usage(call: Call) -> web.Response:
    """Counts the services, instances and Consul nodes (machines) that the caller may see."""
    call.node.require_user()
    index, catalog, slicer = await call.read(catalog=True), call.catalog, TimeSlicer(call.node.user)
    services, instances, nodes = 0, 0, {member.peer.name.lower() for member in call.node.members()}
    for name in catalog.services():
        found = catalog.service(name)
        nodes.update(instance.node for instance in found)
        if name != NODES:
            services, instances = services + 1, instances + len(found)
        await slicer.step()
    counts = {"Services": services, "ServiceInstances": instances, "Nodes": len(nodes)}
    about = {"Index": index, "KnownLeader": not call.node.freshness.problem}
    document = about | {"Usage": {call.settings.consul_datacenter: counts}}
    return await call.respond(Answer(document, index=index))


ROUTES = (
    Route("GET", "status/leader", leader),
    Route("GET", "status/peers", peers),
    Route("GET", "operator/raft/configuration", raft_configuration),
    Route("DELETE", "operator/raft/peer", remove_peer),
    Route("POST", "operator/raft/transfer-leader", transfer_leader),
    *(Route(method, "operator/keyring", keyring) for method in ("GET", "POST", "PUT", "DELETE")),
    Route("GET", "operator/usage", usage),
)
