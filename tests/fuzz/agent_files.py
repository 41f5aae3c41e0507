"""Fuzz targets: an agent's configuration files and Consul's policies, both of which are HCL or JSON."""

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
    """Checks that a file is read, or refused with a message that names it."""
    with contextlib.suppress(ConfigError):
        config.load([files.parse("file", content, hcl=not content.startswith(b"{"))], Registry())


def seeds() -> list[bytes]:
    return [
        b'ports { dns = -1 }\nservice { name = "a\\n" check { tcp = "a:1" interval = "1s" } }',
        b'watches = [{ type = "key" key = <<E\na\nE\n args = ["a"] }] acl { enabled = true }',
        b'{"node_meta": {"a": "b"}, "checks": [{"name": "a", "http": "http://a/", "interval": 5}]}',
    ]


def check_policy(content: bytes) -> None:
    """Checks that the rules of a policy are converted to permissions, or refused."""
    with contextlib.suppress(RequestError):
        policy = permissions_of(content.decode(errors="replace"), "/consul/")
        require_additive([policy, of_management("/consul/")])


def policies() -> list[bytes]:
    return [
        b'key_prefix "a/" { policy = "write" } service "b" { policy = "read" } operator = "read"',
        b'{"node": [{"a": {"policy": "write"}}], "service_prefix": {"": {"policy": "write"}}}',
    ]


TARGETS = [Target("agent_file", check_file, seeds), Target("consul_policy", check_policy, policies)]
