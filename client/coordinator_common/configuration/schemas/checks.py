"""Checks whether a document fits its JSON Schema."""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import jsonschema_rs

from coordinator_common.configuration.binder import Binder
from coordinator_common.configuration.documents import (
    TEXT_FORMATS,
    read_document,
    read_properties,
)
from coordinator_common.configuration.keys import Place, place_of
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.rollouts import NEXT, read_next
from coordinator_common.configuration.schemas.shapes import shape_of_schema
from coordinator_common.configuration.sources import Source
from coordinator_common.configuration.text import InvalidDocument, decode
from coordinator_common.configuration.values import budgeted
from coordinator_common.configuration.yaml_text import scalar

COMPILED_MAX = 16
HIDDEN = "the value"
"""The text that validation errors show in place of the invalid value.

Values are hidden because a user who writes a schema sees these errors, and may lack permission to read the document.
"""


class Unfit(Exception):
    """A document does not fit its schema, or the document or the schema is invalid. The message says where."""


def check(key: bytes, document: bytes | None, schema: bytes) -> None:
    """Raises Unfit if a document does not fit its schema. If `document` is None, only the schema is checked."""
    compiled = _compile(schema)
    if document is not None and key.endswith(NEXT.encode()):
        following = read_next(document)
        if following is None:
            raise Unfit("this is no next version of a document")
        document = following.document.encode()
    place = place_of(key.removesuffix(NEXT.encode()))
    if place is None:
        raise Unfit("only keys of configuration can have a schema")
    if document is None:
        return
    try:
        with budgeted():
            _validate(compiled, place, document)
    except InvalidDocument as error:
        raise Unfit(str(error)) from None


class _Compiled(NamedTuple):
    validator: jsonschema_rs.Validator
    schema: dict[str, Any]


@lru_cache(maxsize=COMPILED_MAX)
def _compile(schema: bytes) -> _Compiled:
    try:
        parts = read_document("json", schema)
    except InvalidDocument as error:
        raise Unfit(f"the schema is invalid: {error}") from None
    if not parts:
        raise Unfit("the schema is empty")
    try:
        validator = jsonschema_rs.validator_for(
            parts[0],
            # These options keep `$ref` from fetching anything, and choose a regex engine that takes linear time.
            offline=True,
            pattern_options=jsonschema_rs.RegexOptions(),
            validate_formats=True,
            mask=HIDDEN,
        )
    except jsonschema_rs.ValidationError as error:
        raise Unfit(f"the schema is invalid: {_explain(error)}") from None
    except (ValueError, jsonschema_rs.ReferencingError) as error:
        raise Unfit(f"the schema is invalid: {error}") from None
    return _Compiled(validator, parts[0])


def _validate(compiled: _Compiled, place: Place, content: bytes) -> None:
    """Raises Unfit for the first value that does not fit."""
    validator = compiled.validator
    if not place.format:
        text = decode(content)
        faults = _faults(validator, text) and _faults(validator, scalar(text))
    else:
        parts = read_properties(place.format, content)
        merged = Merged([Source(place, part) for part in reversed(parts)], resolve=False)
        text_only = place.format in TEXT_FORMATS
        document = Binder(merged).document(shape_of_schema(compiled.schema, text_only))
        faults = _faults(validator, document)
        if text_only and faults:
            # In `.env` and `.properties` files, all values are strings. Try to convert each string that the schema
            # refused to a number or boolean, and validate again.
            for fault in faults:
                _read_text(document, fault.instance_path)
            faults = _faults(validator, document)
    if faults:
        raise Unfit(_explain(faults[0]))


def _faults(
    validator: jsonschema_rs.Validator, document: Any
) -> list[jsonschema_rs.ValidationError]:
    """Returns the validation errors. Ignores values with `${…}` placeholders, which programs resolve only later."""
    return [
        fault
        for fault in validator.iter_errors(document)
        if not (isinstance(found := _find(document, fault.instance_path), str) and "${" in found)
    ]


def _find(document: Any, path: Sequence[str | int]) -> Any:
    """Returns the value at the path of an error, or None. In such a path, a mapping key such as "80" is an integer."""
    for part in path:
        if isinstance(document, dict):
            document = document.get(str(part))
        elif isinstance(document, list) and isinstance(part, int) and part < len(document):
            document = document[part]
        else:
            return None
    return document


def _read_text(document: Any, path: Sequence[str | int]) -> None:
    """Converts the string at `path` in place to a number, boolean or null, if YAML would read it as such."""
    if path and isinstance(text := _find(document, path), str):
        parent = _find(document, path[:-1])
        parent[str(path[-1]) if isinstance(parent, dict) else path[-1]] = scalar(text)


def _explain(fault: jsonschema_rs.ValidationError) -> str:
    path = ".".join(map(str, fault.instance_path))
    return f"{path}: {fault.message}" if path else fault.message
