"""Fuzz target: the filter expressions of Consul's clients."""

import contextlib

from coordinator.catalog.instances import PASSING, parse_instance
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.filters import Filter
from coordinator.gateways.consul.services.replies import ServiceEntry, entry_of
from coordinator.state.model import KeyValue
from tests.fuzz.target import Target

DEFINITION = b'{"address": "10.0.0.7", "port": 80, "tags": ["a"], "metadata": {"k": "v"}}'


def check_filter(content: bytes) -> None:
    """Checks that an expression is refused, or gives the opposite result of its negation."""
    instance = parse_instance("web", "a", KeyValue(b"k", DEFINITION, 1, 1, 1, 0), PASSING)
    assert instance is not None
    entry, expression = entry_of(instance, None, "dc1"), content.decode(errors="replace")
    with contextlib.suppress(ConsulError):
        matches = Filter(expression, ServiceEntry)(entry)
        assert Filter(f"not ({expression})", ServiceEntry)(entry) != matches


def seeds() -> list[bytes]:
    return [
        b'"a" in Service.Tags and not (Service.Port == 80 or Checks.Status != passing)',
        b'Service.Meta["k"] matches `^v+$` or Node.Meta is not empty',
        b'Service.TaggedAddresses["lan"].Port != -1 and Service.ID not contains "\\u00e9"',
    ]


TARGETS = [Target("consul_filter", check_filter, seeds)]
