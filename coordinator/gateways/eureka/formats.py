"""Encodes replies in JSON and XML, from parts, so that each instance is encoded only once."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

import msgspec

from coordinator.gateways.eureka.xml_text import escaped, write_fields

ADDED, MODIFIED, DELETED = ACTIONS = "ADDED", "MODIFIED", "DELETED"

Parts = list[bytes]
"""To be joined."""


class Format(Protocol):
    """A format of replies."""

    media_type: str
    endings: Mapping[str, bytes]
    """What follows `instance`, for each of the ACTIONS."""

    def instance(self, fields: Mapping[str, Any]) -> bytes:
        """Returns an instance without its ending."""
        ...

    def application(self, name: str, instances: Sequence[tuple[bytes, bytes]]) -> Parts:
        """Returns an application with instances and their endings."""
        ...

    def applications(self, version: int, hash: str, applications: Sequence[Parts]) -> Parts:
        """Returns the document with these applications."""
        ...

    def alone(self, kind: str, parts: Parts) -> Parts:
        """Returns the document with one `instance` or `application`."""
        ...


class _Json:
    media_type = "application/json"
    endings: Mapping[str, bytes] = {a: f',"actionType":"{a}"}}'.encode() for a in ACTIONS}

    def instance(self, fields: Mapping[str, Any]) -> bytes:
        # Spring's clients expect the class in place of empty metadata, and drop it.
        metadata = fields["metadata"] or {"@class": "java.util.Collections$EmptyMap"}
        return msgspec.json.encode({**fields, "metadata": metadata})[:-1]

    def application(self, name: str, instances: Sequence[tuple[bytes, bytes]]) -> Parts:
        return [b'{"name":%b,"instance":[' % msgspec.json.encode(name), *_listed(instances), b"]}"]

    def applications(self, version: int, hash: str, applications: Sequence[Parts]) -> Parts:
        head = f'{{"applications":{{"versions__delta":"{version}","apps__hashcode":"{hash}","application":['
        return [head.encode(), *_listed(applications), b"]}}"]

    def alone(self, kind: str, parts: Parts) -> Parts:
        return [f'{{"{kind}":'.encode(), *parts, b"}"]


def _listed(items: Sequence[Sequence[bytes]]) -> Parts:
    parts: Parts = []
    for item in items:
        parts += item
        parts.append(b",")
    return parts[:-1]


class _Xml:
    media_type = "application/xml"
    endings: Mapping[str, bytes] = {
        action: f"<actionType>{action}</actionType></instance>".encode() for action in ACTIONS
    }

    def instance(self, fields: Mapping[str, Any]) -> bytes:
        renamed = dict(fields)
        renamed["overriddenstatus"] = renamed.pop("overriddenStatus")
        return f"<instance>{write_fields(renamed)}".encode()

    def application(self, name: str, instances: Sequence[tuple[bytes, bytes]]) -> Parts:
        head = f"<application><name>{escaped(name)}</name>".encode()
        return [head, *(part for instance in instances for part in instance), b"</application>"]

    def applications(self, version: int, hash: str, applications: Sequence[Parts]) -> Parts:
        head = f"<applications><versions__delta>{version}</versions__delta><apps__hashcode>{hash}</apps__hashcode>"
        parts = [head.encode()]
        for application in applications:
            parts += application
        return [*parts, b"</applications>"]

    def alone(self, kind: str, parts: Parts) -> Parts:
        return parts


JSON: Format = _Json()
XML: Format = _Xml()
