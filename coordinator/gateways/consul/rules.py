"""Reads the rules of Consul's policies, for the gateway's policies and for `import-consul`."""

import json
from collections.abc import Container, Iterator
from typing import Any, NamedTuple

from coordinator.errors import RequestError, Status
from coordinator_common.configuration.text import InvalidDocument

_UNNAMED = ("acl", "keyring", "mesh", "operator", "peering")


class Rule(NamedTuple):
    """A rule, such as `key_prefix "app/" { policy = "read" }`. A rule like `operator = "read"` has an empty name."""

    resource: str
    name: str
    policy: str


class _Pairs(tuple[tuple[str, Any], ...]):
    """A JSON object as a sequence of pairs, which preserves duplicate names."""


def rules_of(text: str, ignored: Container[str] = ()) -> list[Rule]:
    """Returns the rules of a policy in HCL or JSON, except for `ignored` resources. Raises RequestError."""
    # Import the HCL library here, so that only the worker process loads it, and not the node's main process.
    from coordinator.gateways.consul.hcl_text import read_hcl

    if not text.strip():
        return []
    try:
        is_json = text.lstrip().startswith("{")
        document = json.loads(text, object_pairs_hook=_Pairs) if is_json else read_hcl(text)
        blocks = (pair for pair in _pairs(document) if pair[0].lower() not in ignored)
        return [rule for resource, named in blocks for rule in _rules(resource, named)]
    except (InvalidDocument, ValueError, RecursionError) as error:
        message = f"Failed to parse ACL rules: {str(error)[:200]}"
        raise RequestError(Status.INVALID_ARGUMENT, "INVALID_RULES", message) from None


def _rules(resource: str, named: object) -> Iterator[Rule]:
    resource = resource.lower()
    if isinstance(named, str) and resource in _UNNAMED:
        yield Rule(resource, "", named.lower())
        return
    for name, block in _pairs(named):
        # Ignore the field `intentions`, which only concerns Consul's service mesh.
        settings = [(key.lower(), value) for key, value in _pairs(block) if key != "intentions"]
        if not settings or any(k != "policy" or not isinstance(v, str) for k, v in settings):
            raise ValueError(f"{resource} {name!r} must have a policy, and nothing else")
        yield from (Rule(resource, name, policy.lower()) for _, policy in settings)


def _pairs(block: object) -> Iterator[tuple[str, Any]]:
    """Yields the names and values in a block, or in a list of blocks."""
    if isinstance(block, list):
        for each in block:
            yield from _pairs(each)
    elif isinstance(block, dict):
        yield from block.items()
    elif isinstance(block, _Pairs):
        yield from block
    else:
        raise ValueError("expected a block")
