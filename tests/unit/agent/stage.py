"""The service, user and DNS queries that tests of the agent share."""

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

from coordinator.state.commands import GrantPermission
from coordinator.state.model import Access, Permission


async def register(consul, name, address, **headers):
    body = {"Node": name, "Address": "10.0.0.1", "Service": {"Service": name, "Address": address}}
    assert (await consul.put("catalog/register", body, **headers)).status == 200
    assert (await consul.get(f"catalog/service/{name}", **headers)).json


async def found(agent, service, kind="A"):
    answer = await agent.resolve(f"{service}.service.consul", kind)
    records = sorted(str(record) for each in answer.answer for record in each)
    return records or dns.rcode.to_text(answer.rcode())


def recursor(packet):
    response = dns.message.make_response(asked := dns.message.from_wire(packet))
    name = asked.question[0].name
    if str(name) != "db.example.":
        response.set_rcode(dns.rcode.NXDOMAIN)
    elif asked.question[0].rdtype == dns.rdatatype.A:
        response.answer.append(dns.rrset.from_text(name, 5, "IN", "CNAME", "real.example."))
        response.answer.append(dns.rrset.from_text("real.example.", 5, "IN", "A", "10.0.0.5"))
    return [response.to_wire()]


WEB = {"name": "web", "port": 80, "check": {"ttl": "60s", "status": "passing"}}


async def machine_user(consul, name, *, controls=True):
    """Returns the header of a user with `--machine NAME`, who may also control that agent."""
    header = await consul.user(name, f"/services/consul-nodes/checks/{name}/".encode())
    keys = [f"/services/consul-nodes/{kind}/{name}" for kind in ("instances", "state")]
    keys += [f"/system/agents/{name}"] * controls
    for key in (*keys, f"/system/machines/{name}"):
        permission = Permission(key.encode(), key.encode() + b"\0", Access.READ_WRITE)
        await consul.change(GrantPermission(name, permission))
    return header
