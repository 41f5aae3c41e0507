"""Fuzz target: the configuration files of an agent, and Consul's policies, which are in the same languages."""

from __future__ import annotations

import contextlib

from coordinator.agent import config, files
from coordinator.agent.registry import Registry
from coordinator.errors import ConfigError, RequestError
from coordinator.gateways.consul.acl.permissions import (
    of_management,
    permissions_of,
    require_additive,
)
from tests.fuzz.target import Target


def check_file(content: bytes) -> None:
    """A file is read, or refused with a message that names it."""
    with contextlib.suppress(ConfigError):
        config.load([files.parse("file", content, hcl=not content.startswith(b"{"))], Registry())


def seeds() -> list[bytes]:
    return [
        b'ports { dns = -1 }\nservice { name = "a\\n" check { tcp = "a:1" interval = "1s" } }',
        b'watches = [{ type = "key" key = <<E\na\nE\n args = ["a"] }] acl { enabled = true }',
        b'{"node_meta": {"a": "b"}, "checks": [{"name": "a", "http": "http://a/", "interval": 5}]}',
    ]


def check_policy(content: bytes) -> None:
    """Rules become permissions, or are refused."""
    with contextlib.suppress(RequestError):
        policy = permissions_of(content.decode(errors="replace"), "/consul/")
        require_additive([policy, of_management("/consul/")])


def policies() -> list[bytes]:
    return [
        b'key_prefix "a/" { policy = "write" } service "b" { policy = "read" } operator = "read"',
        b'{"node": [{"a": {"policy": "write"}}], "service_prefix": {"": {"policy": "write"}}}',
    ]


TARGETS = [Target("agent_file", check_file, seeds), Target("consul_policy", check_policy, policies)]
