"""The agent's recursor, which is as slow as a name server with a cold cache."""

import asyncio

import dns.message
import dns.rdatatype
import dns.rrset

from tests.cluster.registrants import HOST

DELAY_S = 1.5


class SlowNameServer(asyncio.DatagramProtocol):
    """Gives every name the loopback address."""

    asked = 0

    def connection_made(self, transport) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, addr) -> None:
        self.asked += 1
        reply = dns.message.make_response(dns.message.from_wire(data))
        if (question := reply.question[0]).rdtype == dns.rdatatype.A:
            reply.answer.append(dns.rrset.from_text(question.name, 0, "IN", "A", HOST))
        asyncio.get_running_loop().call_later(DELAY_S, self.transport.sendto, reply.to_wire(), addr)
