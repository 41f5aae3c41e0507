"""Copies service instances into the catalog from the znodes of Curator's discovery and Spring Cloud Zookeeper."""

from typing import Any

from coordinator.catalog.conventions import HTTPS, weight_in, word_in
from coordinator.catalog.instances import parse_object
from coordinator.catalog.writing import registration
from coordinator.catalog.writing.mirror import Layout, Mirror
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.plugins.interface import Host
from coordinator.state.model import SYSTEM

SIZE_BYTES_MAX = 64 * 1024
"""A znode with more data than this is not listed as an instance."""

_STATUSES = {
    "": "passing",
    "UP": "passing",
    "STARTING": "starting",
    "OUT_OF_SERVICE": "maintenance",
    "DOWN": "critical",
}
"""Maps Spring's `instance_status`, in upper case, to the catalog's state.

Any other status becomes `unknown`, because Spring's load balancer does not call such an instance.
"""


def list_instances(host: Host, settings: ZooKeeperSettings) -> None:
    """Adds a task, run only on the leader, that copies service instances from znodes into the catalog.

    Each instance is a znode with the path SERVICE/ID below `zookeeper_services_path`.
    """
    prefix = f"{settings.zookeeper_prefix}{settings.zookeeper_services_path}/".encode()
    catalog = host.acting_as(SYSTEM).catalog
    mirror = Mirror("zookeeper", lambda user: host.acting_as(user).node, catalog, root=prefix)
    layouts = [Layout(prefix, _read, _start_of)]
    host.task("ZooKeeper: list instances", lambda: mirror.run(layouts), leader_only=True)


def _read(path: str, data: bytes) -> registration.Registration | None:
    service, _, id = path.partition("/")
    return registration_of(service, id, data) if service and id and "/" not in id else None


def registration_of(service: str, id: str, data: bytes) -> registration.Registration | None:
    """Parses a znode's data as a service instance. Returns None if the data is not in Curator's JSON format."""
    fields = parse_object(data) if len(data) <= SIZE_BYTES_MAX else None
    if fields is None or not isinstance(address := fields.get("address"), str):
        return None
    plain, secure = (_port(fields.get(name)) for name in ("port", "sslPort"))
    given = _object(_object(fields.get("payload")).get("metadata"))
    metadata = {name: value for name, value in given.items() if isinstance(value, str)}
    reported = "" if given.get("instance_status") is None else str(given["instance_status"])
    status = _STATUSES.get(reported.upper() if reported.strip() else "", "unknown")
    return registration.Registration(
        service=service,
        id=id,
        address=address.removeprefix("[").removesuffix("]"),
        port=plain or secure,
        ports={HTTPS: registration.Port(secure)} if secure else {},
        metadata=metadata,
        weight=weight_in(metadata),
        zone=word_in(metadata, "zone"),
        version=word_in(metadata, "version"),
        status="maintenance" if fields.get("enabled") is False else status,
    )


def _start_of(data: bytes) -> object:
    """Returns a value that changes when the registered program restarts.

    The value is Curator's registration time or, if that is missing, the znode's whole data.
    """
    fields = parse_object(data) if len(data) <= SIZE_BYTES_MAX else None
    return _object(fields).get("registrationTimeUTC") or data


def _port(value: object) -> int:
    return value if type(value) is int and value > 0 else 0


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
