"""The endpoints `operator/autopilot/…`.

Autopilot's configuration is stored in a key. Its only effect is to decide which members are reported as healthy.
"""

from typing import Annotated

import msgspec
from aiohttp import web

from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.documents import Document, decode
from coordinator.gateways.consul.durations import SECOND, Duration, format_duration
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.status import server_id
from coordinator.node.interface import EXAMINE_S
from coordinator.plugins.interface import User
from coordinator.state.commands import Put, Txn, Write, unchanged
from coordinator.state.consul.sessions import ROOT
from coordinator.state.results import TxnResult

AUTOPILOT = ROOT + b"autopilot"
_UNSET_INDEX = 1
"""The Consul index that is reported while no configuration is stored. No key has this revision."""
_Count = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]


class Configuration(Document, rename="pascal"):
    """Autopilot's configuration. A threshold of 0 means no limit."""

    cleanup_dead_servers: bool = False
    last_contact_threshold: Duration = Duration(0)
    max_trailing_logs: _Count = 0
    min_quorum: _Count = 0
    server_stabilization_time: Duration = Duration(0)
    redundancy_zone_tag: str = ""
    disable_upgrade_migration: bool = False
    upgrade_version_tag: str = ""

    def validate(self) -> None:
        """Raises ConsulError if a setting is invalid or unsupported."""
        if self.last_contact_threshold < 0:
            raise ConsulError(400, "LastContactThreshold must not be negative")
        if self.cleanup_dead_servers:
            remedy = "failed members stay until `coordctl member remove`"
            raise ConsulError(501, f"CleanupDeadServers is not supported: {remedy}")
        if self.server_stabilization_time or self.redundancy_zone_tag or self.upgrade_version_tag:
            names = "ServerStabilizationTime, RedundancyZoneTag and UpgradeVersionTag"
            raise ConsulError(501, f"{names} are not supported: `coordctl member` chooses voters")

    def document(self) -> dict[str, object]:
        """Returns the configuration as clients see it, and as it is stored."""
        found: dict[str, object] = msgspec.to_builtins(self, enc_hook=format_duration)
        return found


class Autopilot:
    """Serves autopilot's configuration, and the health of the members."""

    def __init__(self, system: User) -> None:
        self._node = system.node
        self.routes = (
            Route("GET", "operator/autopilot/configuration", self.configuration),
            Route("PUT", "operator/autopilot/configuration", configure),
            Route("GET", "operator/autopilot/health", self.health),
        )

    def _stored(self) -> tuple[Configuration, int, int]:
        """Returns the configuration, and the indexes of its creation and its last change."""
        if (kv := self._node.state.get(AUTOPILOT)) is None:
            return Configuration(), _UNSET_INDEX, _UNSET_INDEX
        try:
            (found := decode(Configuration, kv.value)).validate()
        except ConsulError:
            found = Configuration()
        return found, kv.create_revision, kv.mod_revision

    async def configuration(self, call: Call) -> web.Response:
        call.node.require_user()
        await call.read()
        found, created, modified = self._stored()
        return reply(found.document() | {"CreateIndex": created, "ModifyIndex": modified})

    async def health(self, call: Call) -> web.Response:
        call.node.require_user()
        found, wanted = await call.node.examine(EXAMINE_S), self._stored()[0]
        commit_index = call.node.consensus_status.commit_index
        servers, healthy_voters = [], 0
        for member in found.members:
            vitals = member.vitals
            age_s = None if vitals is None else vitals.staleness_s
            healthy = vitals is not None and not vitals.trouble
            if wanted.max_trailing_logs:
                healthy &= member.lag <= wanted.max_trailing_logs
            if wanted.last_contact_threshold and member.name != found.leader:
                healthy &= age_s is not None and age_s <= wanted.last_contact_threshold.seconds
            healthy_voters += healthy and member.voter
            server: dict[str, object] = {
                "ID": server_id(member.id),
                "Name": member.name,
                "Address": member.peer_address,
                "SerfStatus": "failed" if vitals is None else "alive",
                "Leader": member.name == found.leader,
                "Healthy": healthy,
                "Voter": member.voter,
            }
            if vitals is not None:
                server["Version"] = vitals.version
                server["LastIndex"] = max(commit_index - member.lag, 0)
            if age_s is not None:
                server["LastContact"] = format_duration(int(age_s * SECOND))
            servers.append(server)
        majority = sum(member.voter for member in found.members) // 2 + 1
        healthy = bool(found.leader) and all(server["Healthy"] for server in servers)
        document = {"Healthy": healthy, "FailureTolerance": max(healthy_voters - majority, 0)}
        return reply(document | {"Servers": servers}, 200 if healthy else 429)


async def configure(call: Call) -> web.Response:
    call.node.require_root()
    index, wanted = call.number("cas"), await call.document(Configuration)
    wanted.validate()
    if index == 0:
        return reply(False)
    compares = () if index is None else (unchanged(AUTOPILOT, index * (index != _UNSET_INDEX)),)
    put = Put(AUTOPILOT, msgspec.json.encode(wanted.document()))
    result = (await call.propose(Write(Txn(compares, (put,))))).result
    assert isinstance(result, TxnResult)
    return reply(result.succeeded)
