"""Encodes replies as JSON or XML. Replies are assembled from reusable parts, so each instance is encoded only once."""

from collections.abc import Mapping
from typing import Any, Protocol

import msgspec

from coordinator.gateways.eureka.xml_text import escaped, write_fields

ADDED, MODIFIED, DELETED = ACTIONS = "ADDED", "MODIFIED", "DELETED"

Around = tuple[bytes, bytes]
"""The bytes that come before and after some content."""


class Format(Protocol):
    """An encoder of replies for one media type: JSON or XML."""

    media_type: str
    endings: Mapping[str, bytes]
    """Maps each action, such as ADDED, to the closing bytes to append to what the method `instance` returns."""
    separator: bytes
    """The bytes between two instances, or two applications."""

    def instance(self, fields: Mapping[str, Any]) -> bytes:
        """Encodes the fields of an instance. One of `endings` must follow."""
        ...

    def application(self, name: str) -> Around:
        """Returns the bytes that enclose the instances of an application."""
        ...

    def applications(self, version: int, hash: str) -> Around:
        """Returns the start and the end of a document that lists applications."""
        ...

    def alone(self, kind: str) -> Around:
        """Returns the start and the end of a document with a single `instance` or `application`."""
        ...


class _Json:
    media_type = "application/json"
    endings: Mapping[str, bytes] = {a: f',"actionType":"{a}"}}'.encode() for a in ACTIONS}
    separator = b","

    def instance(self, fields: Mapping[str, Any]) -> bytes:
        # Spring's clients expect an `@class` entry in place of empty metadata, and discard that entry.
        metadata = fields["metadata"] or {"@class": "java.util.Collections$EmptyMap"}
        return msgspec.json.encode({**fields, "metadata": metadata})[:-1]

    def application(self, name: str) -> Around:
        return b'{"name":%b,"instance":[' % msgspec.json.encode(name), b"]}"

    def applications(self, version: int, hash: str) -> Around:
        head = f'{{"applications":{{"versions__delta":"{version}","apps__hashcode":"{hash}","application":['
        return head.encode(), b"]}}"

    def alone(self, kind: str) -> Around:
        return f'{{"{kind}":'.encode(), b"}"


class _Xml:
    media_type = "application/xml"
    endings: Mapping[str, bytes] = {
        action: f"<actionType>{action}</actionType></instance>".encode() for action in ACTIONS
    }
    separator = b""

    def instance(self, fields: Mapping[str, Any]) -> bytes:
        renamed = dict(fields)
        renamed["overriddenstatus"] = renamed.pop("overriddenStatus")
        return f"<instance>{write_fields(renamed)}".encode()

    def application(self, name: str) -> Around:
        return f"<application><name>{escaped(name)}</name>".encode(), b"</application>"

    def applications(self, version: int, hash: str) -> Around:
        head = f"<applications><versions__delta>{version}</versions__delta><apps__hashcode>{hash}</apps__hashcode>"
        return head.encode(), b"</applications>"

    def alone(self, kind: str) -> Around:
        return b"", b""


JSON: Format = _Json()
XML: Format = _Xml()
