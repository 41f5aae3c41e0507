"""Reads and writes instances through Consul's API, as one side of a bridge.

Copies are registered as services of the agent that the bridge talks to, because only agents run TTL checks. An instance
written directly to the catalog would keep its status forever. Also, if its node has an agent, that agent would remove
it as unknown (Consul's anti-entropy).
"""

import asyncio
import math
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Any, NamedTuple
from urllib.parse import quote

from coordinator.catalog.interface import CLUSTER_ID
from coordinator.tools.bridge.registry import (
    MALFORMED,
    Hiding,
    Instance,
    Refused,
    Registry,
    Unavailable,
    for_each,
    why_unreadable,
)
from coordinator.tools.bridge.servers import ITEM_REFUSALS, Answer, Servers
from coordinator.tools.cluster_identity import Identity, consul_identity
from coordinator.tools.marks import IMPORTED

SERVERS = "consul"
"""The service name under which Consul lists its own servers. This service always has instances."""
REREAD_S = 30.0
"""The maximum time between two reads of a service.

Services are reread periodically, because the `X-Consul-Index` of the service list does not change when a machine in the
catalog gets a new address.
"""
STATUSES = ("passing", "warning", "critical")

NO_PORTS = 'unknown field "Ports"'
"""The error with which Consul before 1.22 refuses named ports."""

META_NAME = re.compile(r"(?!consul-)[A-Za-z0-9_-]{1,128}")
META_VALUE_SIZE_BYTES_MAX = 512
META_PAIRS_MAX = 64

Json = dict[str, Any]


class _Service(NamedTuple):
    entries: list[Json]
    """The answer of `health/service`."""
    list_index: str
    """The `X-Consul-Index` of the service list when the entries were read. Each registration raises that index."""
    read_at: float
    failing_since: float = math.inf
    """The time since which reads of this service have failed while other services were readable."""


class Consul(Registry):
    """A registry with Consul's API: a real Consul, or the `consul_address` of Coordinator's nodes."""

    def __init__(self, name: str, servers: Servers, ttl_s: int, *, real: bool) -> None:
        self.name = name
        self._servers = servers
        self._ttl_s = ttl_s
        self._real = real
        self._services: dict[str, _Service] = {}
        self._imported: dict[tuple[str, str, int], Json] = {}
        """The `catalog/deregister` request body for each instance that an earlier import registered.

        The dict's keys are (service, address, port).
        """
        self._mesh: set[str] = set()
        """The service-mesh services that have already been reported to the user as not copied."""
        self._takes_ports = True
        """False once this registry has refused a registration because of its `Ports` field (named ports)."""

    async def identify(self) -> Identity:
        def parse(answer: Answer) -> Identity:
            return consul_identity(answer.headers.get(CLUSTER_ID, ""), answer.document)

        return await self._servers.identify(self.name, "status/peers", parse)

    async def read(self) -> list[Instance]:
        """Reads the lists of services and of checks, and then rereads only the services that may have changed."""
        names, headers = await self._servers.read("catalog/services")
        index, now = headers["X-Consul-Index"], asyncio.get_running_loop().time()
        checks: dict[tuple[str, str], list[Json]] = defaultdict(list)
        for check in (await self._servers.read("health/state/any")).document:
            checks[check["Node"], check["ServiceID"]].append(check)

        def is_current(entry: Json) -> bool:
            node, id = entry["Node"]["Node"], entry["Service"]["ID"]
            return _worst(checks[node, ""] + checks[node, id]) == _worst(entry["Checks"])

        services: dict[str, _Service] = {}
        unreadable: dict[str, str] = {}

        async def update(name: str) -> None:
            known = self._services.get(name)
            if (
                known is None
                or known.list_index != index
                or known.read_at < now - REREAD_S
                or not all(map(is_current, known.entries))
            ):
                try:
                    known = _Service(await self._entries(name, ITEM_REFUSALS), index, now)
                except Hiding:
                    raise
                except (Unavailable, Refused, *MALFORMED) as error:
                    if isinstance(error, Unavailable):
                        # Try another service: if that read raises too, the whole registry is unavailable.
                        await self._entries(SERVERS)
                    unreadable[name] = why_unreadable(error)
                    since = min(now, known.failing_since) if known else now
                    # For one TTL, keep the last known instances, except for any whose health has changed.
                    kept = known.entries if known and now < since + self._ttl_s else []
                    known = _Service([*filter(is_current, kept)], "", now, since)
            services[name] = known

        await for_each(names.keys() - {SERVERS}, update)
        # The service `consul` always has instances, so if they are missing, ACLs are hiding results. The headers don't
        # reliably show this. Older Consul versions have no header that marks filtered results, and newer versions don't
        # send it to a caller without a token.
        if SERVERS not in names or not await self._entries(SERVERS):
            raise Unavailable("it hides services or nodes: allow the bridge to read all")
        for name in self._services.keys() - unreadable.keys():
            if name not in services or not services[name].entries:
                await self._require_readable(name)
        self._services, self.unreadable = services, unreadable
        return self._instances(e for name in sorted(services) for e in services[name].entries)

    async def _entries(self, name: str, refusals: range = range(0)) -> list[Json]:
        answer = await self._servers.read(f"health/service/{quote(name, safe='')}", refusals)
        entries = list(answer.document)
        for entry in entries:
            # Parse each entry now, so that a malformed entry fails only this service.
            _instance(entry)
        return entries

    async def _require_readable(self, name: str) -> None:
        """Raises Unavailable if ACLs hide a service. In the lists, a hidden service looks like a removed service."""
        try:
            await self._servers.ask("GET", f"agent/health/service/name/{quote(name, safe='')}")
        except Refused as error:
            if error.status == 403:
                raise Unavailable(f"it hides {name}: allow the bridge to read all") from None
        except UnicodeError:
            return

    def _instances(self, entries: Iterable[Json]) -> list[Instance]:
        found, imported = [], {}
        for entry in entries:
            node, service = entry["Node"], entry["Service"]
            instance = _instance(entry)
            if not self._real and IMPORTED in (node["Meta"] or {}):
                imported[_place(instance)] = {"Node": node["Node"], "ServiceID": instance.id}
            elif not service.get("Kind"):
                found.append(instance)
            elif instance.service not in self._mesh:
                self._mesh.add(instance.service)
                self.say(f"{instance.service} belongs to the service mesh, which is not copied")
        self._imported = imported
        return found

    def accepted(self, metadata: Mapping[str, str]) -> Mapping[str, str]:
        if not self._real:
            return metadata
        valid = (
            (name, value)
            for name, value in sorted(metadata.items())
            if META_NAME.fullmatch(name) and len(value.encode()) <= META_VALUE_SIZE_BYTES_MAX
        )
        return dict(islice(valid, META_PAIRS_MAX - 1))

    def accepted_fields(self, fields: Mapping[str, Any]) -> Mapping[str, Any]:
        return fields if self._takes_ports else {**fields, "Ports": []}

    async def write(self, copy: Instance) -> None:
        ttl = f"{self._ttl_s}s"
        lease = {"CheckID": copy.id, "Name": "Bridge", "TTL": ttl, "Status": _lease_status(copy)}
        checks = [lease | {"DeregisterCriticalServiceAfter": "1m"}]
        if copy.status == "critical":
            # Report the failure in a second check. If the first check were critical, Consul would deregister the copy
            # although the instance still exists in the other registry.
            failed = {"CheckID": f"{copy.id}:original", "Name": "Health of the original"}
            checks.append(failed | {"TTL": ttl, "Status": "critical"})
        body = {"Name": copy.service, "ID": copy.id, "Meta": copy.metadata, "Checks": checks}
        await self._register({**self.accepted_fields(copy.fields), **body})
        # Registering does not change the status of an existing check, so update the status explicitly.
        await self.renew(copy)

    async def _register(self, body: Json) -> None:
        # Consul takes either `Port` or `Ports`.
        unsent = "Port" if body.get("Ports") else "Ports"
        path = "agent/service/register?replace-existing-checks=true"
        try:
            await self._servers.ask("PUT", path, {n: v for n, v in body.items() if n != unsent})
        except Refused as error:
            if unsent == "Ports" or NO_PORTS not in str(error):
                raise
            if self._takes_ports:
                self._takes_ports = False
                self.say(f"{self.name} has no named ports, so copies get only the default port")
            await self._register(body | {"Ports": []})

    async def renew(self, copy: Instance) -> None:
        body = {"Status": _lease_status(copy)}
        await self._servers.ask("PUT", f"agent/check/update/{quote(copy.id, safe='')}", body)
        if (imported := self._imported.pop(_place(copy), None)) is not None:
            # An earlier import has also registered this instance. Remove that duplicate, because nothing has updated
            # its status since the import ended.
            await self._servers.ask("PUT", "catalog/deregister", imported)
            self.say(
                f"removed the imported {copy.service}/{imported['ServiceID']}, which a copy replaces"
            )

    async def has_expired(self, copy: Instance) -> bool:
        """Treats every critical copy as expired.

        A copy is critical either because its TTL has run out, or because its original is critical. Its status does not
        show which. Treating both as expired is harmless, because clients don't use critical instances.
        """
        return copy.status == "critical"

    async def remove(self, copy: Instance) -> None:
        try:
            await self._servers.ask("PUT", f"agent/service/deregister/{quote(copy.id, safe='')}")
        except Refused as error:
            if error.status != 404:
                raise


def _instance(entry: Json) -> Instance:
    node, service = entry["Node"], entry["Service"]
    fields = {
        "Address": service["Address"] or node["Address"],
        "Port": service.get("Port", 0),
        "Ports": service.get("Ports") or [],
        "Tags": service["Tags"] or [],
        **{n: service[n] for n in ("Weights", "TaggedAddresses") if service.get(n)},
    }
    name, id, status = service["Service"], service["ID"], _worst(entry["Checks"])
    return Instance(name, id, status, service["Meta"] or {}, fields, node["Node"])


def _worst(checks: Iterable[Json]) -> str:
    found = (c["Status"] if c["Status"] in STATUSES else "critical" for c in checks)
    return str(max(found, key=STATUSES.index, default="passing"))


def _lease_status(copy: Instance) -> str:
    return "warning" if copy.status == "warning" else "passing"


def _place(instance: Instance) -> tuple[str, str, int]:
    return instance.service, instance.fields["Address"], instance.fields["Port"]
