"""The Consul-specific data of an instance, which is stored in the field `own` of the instance's definition."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from coordinator.catalog.instances import NODES, Instance, node_name, pack_address, portable_id

INTERFACE = "consul"

SERVERS = "consul"
"""The service whose instances are the members of the cluster."""

NODE_CHECK = "consul.node"
"""The alias by which the checks and the maintenance of a node count for its instances, in every interface."""


Definition = dict[str, bool | int | float | str | list[str] | dict[str, list[str] | None] | None]
"""Of a check that nobody runs. It has no more levels than Consul's."""


class TaggedAddress(msgspec.Struct, frozen=True, rename="pascal"):
    """A further address of a service."""

    address: str = ""
    port: int = 0


class NamedPort(msgspec.Struct, frozen=True, rename="pascal"):
    """One of the `Ports` of a service."""

    name: str
    port: int
    default: bool


class OwnCheck(msgspec.Struct, frozen=True, omit_defaults=True):
    """What Consul's clients know of a check besides its status."""

    id: str
    name: str = ""
    notes: str = ""
    type: str = ""
    """Empty: it was written to the catalog, and nobody runs it."""
    definition: Definition = {}
    """Of such a check, as it was sent."""
    agents_type: str = ""
    """The type of such a check, if an agent runs it."""


class Own(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """The fields of a service or a node that the catalog has no place for."""

    id: str = ""
    """The id of the service on its node, or that of the node."""
    node: str
    """The name of the node, in its own case."""
    node_address: str
    address: str = ""
    """Of the service, as it was sent; empty: that of its node."""
    tagged_addresses: dict[str, TaggedAddress] = {}
    ports: tuple[NamedPort, ...] = ()
    """As they were sent, with their order and their default."""
    warning_weight: int = 1
    enable_tag_override: bool = False
    checks: dict[str, OwnCheck] = {}
    """By their names in the definition."""
    external: bool = False
    """Whether this is a node that was written to the catalog. It then exists without services and checks, too."""
    agent: str = ""
    """The id of the agent that stands for this node."""
    maintained: bool = False
    """Whether the agent has begun a maintenance. It leaves that of an operator alone."""


_decode = msgspec.json.Decoder(Own).decode


def own_of(instance: Instance) -> Own | None:
    """Returns the fields of an instance; None if it has none, or ones that give it another node or id."""
    if instance.interface != INTERFACE:
        return None
    try:
        own = _decode(instance.own)
    except (msgspec.DecodeError, RecursionError):
        return None
    named = instance.service == NODES or (own.id and full_id(own.id, own.node) == instance.full_id)
    return own if named and own.node.lower() == instance.node else None


def node_address_of(instance: Instance) -> str:
    """Returns the address that an instance gives for its node."""
    own = None if instance.service == NODES else own_of(instance)
    return instance.address if own is None else own.node_address


def representative(instances: Iterable[Instance]) -> Instance:
    """Returns the instance that describes a node without a record: one at the address in its name, or the oldest."""

    def rank(each: Instance) -> tuple[bool, bool, int]:
        address = node_address_of(each)
        named = pack_address(address) and node_name(address) == each.node
        return each.service == NODES, not named, each.create_revision

    return min(instances, key=rank)


def full_id(id: str, node: str) -> str:
    """Returns the id in the catalog of a service's instance: Consul's ids are only unique on their node."""
    return f"{id}@{node.lower()}"


def check_name(id: str) -> str:
    """Returns the name of a check in the definition of its instance."""
    return portable_id(id)


def weights_of(instance: Instance, own: Own | None) -> tuple[int, int]:
    """Returns the weights of an instance while it is passing, and while it has a warning."""
    passing = 1 if instance.weight is None else instance.weight
    return passing, passing if own is None else own.warning_weight
