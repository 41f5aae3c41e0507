"""Describes the HTTP API by the OpenAPI document that a node serves."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

from scripts.reference.markdown import inline, table

PAGE_TOKEN = "X-Coordinator-Page"
"""Every route that changes data takes this header, so the page's introduction describes it once."""
INLINE_FIELDS_MAX = 2
"""An object with at most this many fields is described at its route, if nothing else uses it."""

Document = dict[str, Any]


def describe(description: str) -> Iterator[str]:
    """Yields the paragraphs; `description` is the reply to /api/v1/openapi.json."""
    document = json.loads(description)
    schemas = {_name(name): schema for name, schema in document["components"]["schemas"].items()}
    uses = Counter(_references(document))
    in_requests: set[str] = set()
    inlined: set[str] = set()
    yield "## Routes"
    for path, methods in sorted(document["paths"].items()):
        for method, operation in methods.items():
            yield f"### {method.upper()} {path}"
            in_requests |= _reachable(operation.get("requestBody", {}), schemas)
            small = {
                name: schemas[name]
                for name in _references(operation)
                if uses[name] == 1
                and 0 < len(schemas[name].get("properties", ())) <= INLINE_FIELDS_MAX
            }
            inlined.update(small)
            yield from _operation(operation, small)
    yield "## JSON objects"
    yield (
        "In an object that is used in requests, fields are optional unless they are marked as required. In an "
        "object that is used only in replies, fields are always present unless they are marked as optional."
    )
    for name in sorted(schemas.keys() - inlined):
        yield f"### {name}"
        yield inline(schemas[name].get("description", ""))
        yield table(
            ("field", "type", "meaning"), _fields(schemas[name], request=name in in_requests)
        )


def _references(part: Document) -> list[str]:
    """Returns the name of the schema for each reference within a part of the document."""
    return [_name(path) for path in re.findall(r'"\$ref": "([^"]+)"', json.dumps(part))]


def _reachable(part: Document, schemas: Document) -> set[str]:
    """Returns the names of the schemas that a part of the document uses, directly or through other schemas."""
    found = _references(part)
    for name in found:
        found.extend(set(_references(schemas[name])).difference(found))
    return set(found)


def _fields(schema: Document, *, request: bool) -> Iterator[tuple[str, str, str]]:
    """Yields the name, the type and the meaning of each field of an object."""
    for field, kind in schema.get("properties", {}).items():
        required = field in schema.get("required", ())
        meaning = _meaning(kind, required and request)
        if not required and not request:
            meaning = f"Optional. {meaning}".strip()
        yield f"`{field}`", _type(kind), meaning


def _operation(operation: Document, small: Document) -> Iterator[str]:
    """Yields the paragraphs about a route. The schemas in `small` are described in place, instead of by a link."""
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
    if "requestBody" in operation:
        yield from _message("Body", operation["requestBody"], small, request=True)
    statuses = [status for status in operation["responses"] if status != "default"]
    reply = operation["responses"][statuses[0]]
    yield from _message(f"Reply ({', '.join(statuses)})", reply, small, request=False)


def _message(label: str, message: Document, small: Document, *, request: bool) -> Iterator[str]:
    """Yields the paragraphs about the body of a request or a reply."""
    text, lines = f"{label}: {_content(message)}.", []
    for name in filter(small.__contains__, _references(message)):
        text = f"{text.replace(_link(name), 'object')} {inline(small[name].get('description', ''))}"
        for field, kind, meaning in _fields(small[name], request=request):
            lines.append(f"- {field}: {kind}. {meaning}".strip())
    yield text.strip()
    yield "\n".join(lines)


def _content(message: Document) -> str:
    kinds = message.get("content", {}).items()
    found = [_type(one["schema"]) if one else f"`{media_type}`" for media_type, one in kinds]
    return " or ".join(found) or "empty"


def _name(reference: str) -> str:
    """Returns the name of a schema. If two schemas share a name, each is prefixed with a part of its module's path."""
    return " ".join(reference.rpartition("/")[2].split(".")[-3:][::2]).replace("_", " ")


def _link(name: str) -> str:
    return f"[{name}](#{name.lower().replace(' ', '-')})"


def _type(schema: Document) -> str:
    if "$ref" in schema:
        return _link(_name(schema["$ref"]))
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
    # A field that may be null has its description in the alternative that is not null.
    described = [each for each in (schema, *schema.get("anyOf", ())) if "description" in each]
    parts = ["Required." * required, inline(described[0]["description"]) if described else ""]
    if schema.get("default"):
        parts.append(f"Default: `{json.dumps(schema['default'])}`.")
    if schema.get("maximum", 1 << 31) < (1 << 31) - 1:
        parts.append(f"At most {schema['maximum']}.")
    return " ".join(filter(None, parts))
