"""Sessions that depend on health checks."""

from __future__ import annotations

from coordinator.gateways.consul.calls import Call
from coordinator.gateways.consul.errors import ConsulError
from coordinator.state.consul.sessions import Record

NODE_ALIVE = "serfHealth"
"""The check of a node's agent. There are no agents, so it always passes."""


async def require_healthy(call: Call, record: Record) -> None:
    """Raises ConsulError if a check of a new session is missing or critical."""
    for check in (*record.node_checks, *record.service_checks):
        if check != NODE_ALIVE:
            raise ConsulError(500, f"Missing check '{check}' registration")
