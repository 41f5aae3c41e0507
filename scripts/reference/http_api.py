"""Describes the HTTP API by the OpenAPI document that a node serves."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from scripts.reference.markdown import inline, table

PAGE_TOKEN = "X-Coordinator-Page"
"""Every change takes this header, so the introduction describes it once."""

Document = dict[str, Any]


def describe(description: str) -> Iterator[str]:
    """Yields the paragraphs; `description` is the reply to /api/v1/openapi.json."""
    document = json.loads(description)
    yield "## Routes"
    for path, methods in sorted(document["paths"].items()):
        for method, operation in methods.items():
            yield f"### {method.upper()} {path}"
            yield from _operation(operation)
    yield "## JSON objects"
    schemas = {_name(name): schema for name, schema in document["components"]["schemas"].items()}
    for name, schema in sorted(schemas.items()):
        yield f"### {name}"
        yield inline(schema.get("description", ""))
        required = schema.get("required", ())
        yield table(
            ("field", "type", "meaning"),
            (
                (f"`{field}`", _type(kind), _meaning(kind, field in required))
                for field, kind in schema.get("properties", {}).items()
            ),
        )


def _operation(operation: Document) -> Iterator[str]:
    yield inline(f"{operation['summary']} {operation.get('description', '')}")
    yield table(
        ("parameter", "in", "type", "meaning"),
        (
            (
                f"`{one['name']}`",
                one["in"],
                _type(one["schema"]),
                _meaning(one["schema"] | one, one["in"] == "query" and one["required"]),
            )
            for one in operation["parameters"]
            if one["name"] != PAGE_TOKEN and (one["in"] != "path" or "description" in one)
        ),
    )
    body = f"Body: {_content(operation['requestBody'])}. " if "requestBody" in operation else ""
    statuses = [status for status in operation["responses"] if status != "default"]
    yield f"{body}Reply ({', '.join(statuses)}): {_content(operation['responses'][statuses[0]])}."


def _content(message: Document) -> str:
    kinds = message.get("content", {}).items()
    found = [_type(one["schema"]) if one else f"`{media_type}`" for media_type, one in kinds]
    return " or ".join(found) or "empty"


def _name(reference: str) -> str:
    """Returns the name of a schema. Of two with the same name, each has the path of its module before it."""
    return " ".join(reference.rpartition("/")[2].split(".")[-3:][::2]).replace("_", " ")


def _type(schema: Document) -> str:
    if "$ref" in schema:
        name = _name(schema["$ref"])
        return f"[{name}](#{re.sub(' ', '-', name.lower())})"
    if "anyOf" in schema:
        return " or ".join(map(_type, schema["anyOf"]))
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"])
    if schema.get("items"):
        return f"list of {_type(schema['items'])}"
    if isinstance(schema.get("additionalProperties"), dict):
        return f"map of {_type(schema['additionalProperties'])}"
    return str(schema.get("type", "any"))


def _meaning(schema: Document, required: bool) -> str:
    parts = ["Required." * required, inline(schema.get("description", ""))]
    if schema.get("default"):
        parts.append(f"Default: `{json.dumps(schema['default'])}`.")
    if schema.get("maximum", 1 << 31) < (1 << 31) - 1:
        parts.append(f"At most {schema['maximum']}.")
    return " ".join(filter(None, parts))
