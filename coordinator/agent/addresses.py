"""Derives from Consul's settings the addresses that an agent binds, advertises and connects to."""

import socket
from collections.abc import Sequence

from coordinator.agent import address_templates, interfaces
from coordinator.catalog.instances import pack_address
from coordinator.errors import ConfigError, NotYet
from coordinator.naming import is_wildcard, split_address
from coordinator_common.names import NAMES

CONSUL_PORT = 8500


def with_port(address: str, port: int) -> tuple[str, int]:
    """Splits an address into host and port, using `port` as the default. Raises ConfigError."""
    try:
        if pack_address(address.strip("[]")):
            return address.strip("[]"), port
        return split_address(address if ":" in address else f"{address}:{port}")
    except ValueError as error:
        raise ConfigError(str(error)) from None


def nodes_of(given: str, joined: Sequence[str]) -> list[tuple[str, int]]:
    """Returns the addresses at which the nodes serve Consul's API. Raises ConfigError.

    `given` is the value of `--nodes`. If it is empty, the hosts in `joined` (from `retry_join`) are used.
    """
    if given:
        return [with_port(each.strip(), CONSUL_PORT) for each in given.split(",")]
    if not joined or any("provider=" in each for each in joined):
        raise ConfigError(
            "name the nodes of the cluster with --nodes, or their hosts in retry_join"
        )
    hosts = (host for each in joined for host in evaluated(each, ()))
    return [(with_port(each, CONSUL_PORT)[0], CONSUL_PORT) for each in hosts]


def evaluated(text: str, nodes: Sequence[tuple[str, int]]) -> list[str]:
    """Returns the addresses in a setting, which may have templates. Raises ConfigError."""
    if "{{" not in text:
        return text.split()
    try:
        assigned = interfaces.assigned()
    except OSError as error:
        raise ConfigError(f"{text}: can't list the interfaces: {error}") from None
    if found := address_templates.evaluate(text, assigned, lambda: towards(nodes)).split():
        return found
    raise NotYet(f"{text}: this host has no such address")


def expand(text: str, nodes: Sequence[tuple[str, int]]) -> list[str]:
    """Returns the addresses in a setting, like `evaluated`. Raises ConfigError unless they are all IP addresses."""
    found = [each.strip("[]") for each in evaluated(text, nodes)]
    if wrong := [each for each in found if not pack_address(each)]:
        raise ConfigError(f"{wrong[0]!r} is no IP address")
    return found


def announced(settings: Sequence[str], nodes: Sequence[tuple[str, int]]) -> str:
    """Returns the address that the host advertises, which is the first address in `settings` that is not a wildcard.

    The default is the address from which the host reaches the nodes.
    """
    given = (address for text in settings for address in expand(text, nodes))
    return next((each for each in given if not is_wildcard(each)), "") or towards(nodes)


def towards(nodes: Sequence[tuple[str, int]]) -> str:
    """Returns the address from which this host reaches the nodes. Raises NotYet."""
    for host, _ in nodes:
        NAMES.prefetch(host)
    for host, port in nodes:
        try:
            address = NAMES.resolve(host, port)[0]
            with socket.socket(address.family, socket.SOCK_DGRAM) as probe:
                # Connecting a UDP socket only selects a route; no packet is sent.
                probe.connect(address.sockaddr)
                return str(probe.getsockname()[0])
        except OSError:
            continue
    raise NotYet(
        "there is no route to a node, so the host's address is unknown: set advertise_addr"
    )
