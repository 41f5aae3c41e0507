"""The fields of an instance that only Eureka has. The catalog stores them as JSON in `Instance.own`."""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from coordinator.catalog.conventions import https_port
from coordinator.catalog.instances import Instance, portable_service
from coordinator.catalog.ownership import authority_of, registering
from coordinator.node.interface import State
from coordinator.state.accounts import Need, Rights

INTERFACE = "eureka"

TEXT_SIZE_MAX = 2_048
DATA_CENTER_PAIRS_MAX = 64
RENEWAL_S, DURATION_S = 30, 90
"""Eureka's default interval between heartbeats, and its default duration of a lease."""

# Numbers are bounded because Java clients reject a whole reply if one number does not fit into its type.
Int = Annotated[int, Meta(ge=0, le=2**31 - 1)]
Long = Annotated[int, Meta(ge=0, le=2**63 - 1)]
PortNumber = Annotated[int, Meta(ge=0, le=65_535)]
Text = Annotated[str, Meta(max_length=TEXT_SIZE_MAX)]
OptionalField = Literal[
    "sid",
    "appGroupName",
    "homePageUrl",
    "statusPageUrl",
    "healthCheckUrl",
    "secureHealthCheckUrl",
    "vipAddress",
    "secureVipAddress",
    "asgName",
]


class Details(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """The fields of a Eureka registration, except the application name, instance id, metadata and status."""

    host_name: Text
    ip_address: Text
    has_id: bool = True
    """Whether the instance has sent an `instanceId`. If it has not, replies omit that field."""
    port: tuple[PortNumber, bool] = (7001, True)
    """The port number, and whether the port is enabled."""
    secure_port: tuple[PortNumber, bool] = (7002, False)
    country: Int = 1
    data_center: Literal["MyOwn", "Amazon", "Netflix"] = "MyOwn"
    data_center_metadata: Annotated[dict[Text, Text], Meta(max_length=DATA_CENTER_PAIRS_MAX)] = {}
    renewal_s: Int = 0
    """The interval between heartbeats, or 0 if the instance has not given one."""
    duration_s: Int = 0
    """The duration of the lease, or 0 if the instance has not given one."""
    texts: dict[OptionalField, Text] = {}
    dirty_ms: Long = 0
    """When the instance last changed its fields, by its own clock."""
    registered_ms: Long = 0
    ready: bool = True
    """Whether the instance has reported the status UP, regardless of later changes to its state in the catalog."""


_DECODER = msgspec.json.Decoder(Details)


def own_details(instance: Instance) -> Details | None:
    """Returns the details of an instance that was registered through Eureka's API; None for any other."""
    if instance.interface != INTERFACE:
        return None
    try:
        return _DECODER.decode(instance.own)
    except msgspec.DecodeError, ValueError, RecursionError:
        return None


VIRTUAL_ADDRESSES: tuple[OptionalField, ...] = ("vipAddress", "secureVipAddress")
"""The fields by which clients look up the instances to call. Each holds a comma-separated list of names."""


def missing_for(rights: Rights, service: str, address: str) -> Need | None:
    """Checks whether a user may give an instance of `service` the virtual address `address`.

    The user must be allowed to register a service with that name. Returns the missing permission, or None.

    Clients ignore the case of virtual addresses, so both the upper-case and the lower-case name are checked.
    """
    names = {portable_service(address.upper()), portable_service(address.lower())} - {"", service}
    return next((need for need in map(registering, sorted(names)) if not rights.allow(need)), None)


def permitted(state: State, instance: Instance, details: Details) -> Details:
    """Returns an instance's details, with only the virtual addresses that the user who registered it may use."""
    if not state.accounts.enabled:
        return details
    rights, texts = authority_of(state, instance), dict(details.texts)
    for field in VIRTUAL_ADDRESSES:
        if field in texts:
            names = texts[field].split(",")
            kept = [name for name in names if not missing_for(rights, instance.service, name)]
            texts[field] = ",".join(kept) if kept else instance.service
    return msgspec.structs.replace(details, texts=texts)


def derived_details(instance: Instance) -> Details:
    """Returns the details that Eureka's clients see for an instance that was registered through another API."""
    secure = https_port(instance)
    return Details(
        host_name=instance.address,
        ip_address=instance.address,
        port=(instance.port, instance.port not in (0, secure)),
        secure_port=(secure or 443, secure != 0),
        # Clients look instances up by these virtual addresses.
        texts={"vipAddress": instance.name, "secureVipAddress": instance.name},
    )
