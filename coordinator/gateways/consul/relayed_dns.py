"""The endpoint at which agents get the answers to DNS queries, so that these need no open DNS port on a node."""

from __future__ import annotations

from aiohttp import web

from coordinator.catalog.instances import pack_address
from coordinator.gateways.consul.calls import Call, Route
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.host_protocol import DNS
from coordinator.gateways.dns.host_lookup import HostLookup
from coordinator.gateways.dns.listener import Listener
from coordinator.gateways.dns.messages import ServerInfo
from coordinator.gateways.dns.responder import Responder
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.dns.zones import Zones
from coordinator.gateways.interface import Host


class RelayedDns:
    """Serves the endpoint."""

    def __init__(self, host: Host) -> None:
        own = host.settings.of(DnsSettings)
        info = ServerInfo(own.dns_udp_size_bytes_max)
        responder = Responder(host.shared(Zones).first, info, None, looks_up_hosts=True)
        hosts = HostLookup(own.dns_forward_ms / 1000, own.dns_forwards_max)
        self._listener = Listener(responder, None, 0, hosts)
        host.on_stop(lambda: self._listener.drain(0))
        self.routes = (Route("PUT", DNS, self.answer),)

    async def answer(self, call: Call) -> web.Response:
        call.node.require_user()
        packet, client = await call.body(), pack_address(call.address)
        answer = await self._listener.answer(packet, client, stream=call.has("tcp"))
        if answer is None:
            raise ConsulError(400, "The body is no DNS query")
        return web.Response(body=answer, content_type="application/dns-message")
