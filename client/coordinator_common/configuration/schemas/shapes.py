"""Derives a `Shape` from a JSON Schema.

A shape describes the expected structure of a document. Before validation, the document is converted to that structure,
just as when a program loads the document into its settings class. The schema therefore checks the values in the form
that programs get.
"""

from typing import Any
from urllib.parse import unquote

from coordinator_common.configuration.shapes import Fields, Shape, unchanged, union_of
from coordinator_common.configuration.values import DEPTH_MAX

_SINGLE = ("string", "number", "integer", "boolean")


def shape_of_schema(schema: dict[str, Any], text_only: bool) -> Shape:
    """Returns the structure that a valid JSON Schema expects.

    Set `text_only` for formats that have only strings, such as `.env`. The string `a,b` can then stand for a list.
    """
    return _Schema(schema, text_only).shape(schema, 0)


class _Schema:
    def __init__(self, root: dict[str, Any], text_only: bool) -> None:
        self._root = root
        self._text_only = text_only
        self._known: dict[int, Shape] = {}

    def shape(self, schema: Any, depth: int) -> Shape:
        if not isinstance(schema, dict) or depth > 2 * DEPTH_MAX:
            return Shape()
        if "$ref" in schema and schema.keys() <= {"$ref", "title", "description", "default"}:
            return self.shape(self._referred(schema["$ref"]), depth + 1)
        if id(schema) not in self._known:
            # A schema may refer to itself. To avoid endless recursion, cache an empty shape first and fill it in
            # afterwards.
            found = self._known[id(schema)] = Shape()
            vars(found).update(vars(self._build(schema, depth + 1)))
        return self._known[id(schema)]

    def _build(self, schema: dict[str, Any], depth: int) -> Shape:
        others = [self._referred(schema.get("$ref")), schema.get("then"), schema.get("else")]
        for word in ("allOf", "anyOf", "oneOf"):
            others += _list(schema.get(word))
        members = [self._own(schema, depth), *(self.shape(each, depth) for each in others)]
        expecting = [each for each in members if not each.anything]
        found = union_of(expecting) if expecting else Shape()
        found.optional = any(each.optional for each in members)
        return found

    def _own(self, schema: dict[str, Any], depth: int) -> Shape:
        kinds = _list(schema.get("type"))
        found = Shape(optional="null" in kinds, may_be_empty=True, raw=not self._text_only)
        named = dict.fromkeys(
            each for each in _list(schema.get("required")) if isinstance(each, str)
        )
        if named := named | _mapping(schema.get("properties")):
            found.fields = Fields({name: self.shape(each, depth) for name, each in named.items()})
        values = [*_mapping(schema.get("patternProperties")).values()]
        values += _list(_mapping(schema.get("additionalProperties")) or None)
        if values:
            shapes = [self.shape(each, depth) for each in values]
            found.values = shapes[0] if len(shapes) == 1 else union_of(shapes)
        if "array" in kinds or "items" in schema:
            items = [*_list(schema.get("prefixItems")), *_list(schema.get("items"))]
            found.items = [self.shape(each, depth) for each in items or [{}]]
        if any(kind in _SINGLE for kind in kinds) or "enum" in schema:
            found.read = unchanged
        return found

    def _referred(self, reference: Any) -> Any:
        """Returns the part of the schema that `#/…` names, or None for other references."""
        if not (isinstance(reference, str) and (reference == "#" or reference.startswith("#/"))):
            return None
        found: Any = self._root
        for part in unquote(reference).split("/")[1:]:
            found = _mapping(found).get(part.replace("~1", "/").replace("~0", "~"))
        return found


def _list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]


def _mapping(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
