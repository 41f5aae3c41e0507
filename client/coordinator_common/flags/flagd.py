"""Reads and writes files of flagd (https://flagd.dev/reference/flag-definitions)."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Any

import msgspec

from coordinator_common.configuration.text import InvalidDocument, decode
from coordinator_common.files.json_text import read_json
from coordinator_common.flags.definitions import SIZE_BYTES_MAX, Definition, Rollout, read
from coordinator_common.flags.evaluation import new_definition
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.switch import behind_switch, own_rule, switched_off
from coordinator_common.flags.targeting import DEPTH_MAX, WEIGHTS_MAX
from coordinator_common.flags.values import text
from coordinator_common.sizes import size_text
from coordinator_common.validation import shown

REFERENCES_MAX = 1000
"""The limit on the references to shared rules in one flag, including references within other shared rules."""
RULE_VALUES_MAX = 2_000_000
"""The maximum number of JSON values in the rules of a file, after references to shared rules are expanded."""
FILE_BYTES_MAX = 32 * 1024 * 1024
"""The maximum total size of a file's flags. Content that flags share counts once for each use."""

_FIELDS = frozenset(each.encode_name for each in msgspec.structs.fields(Definition))
_FILE_FIELDS = frozenset({"$schema", "$evaluators", "flags", "metadata"})
_BOOLEAN = {"true": True, "false": False}
"""The default variants, for a flag that defines no variants."""

Document = dict[str, Any]


@dataclass
class FlagdFile:
    """The flags that were read from a flagd file."""

    flags: dict[str, Definition] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)
    """Descriptions of the parts of the file that were left out, because `Definition` has no field for them."""


def read_flagd(content: bytes) -> FlagdFile:
    """Returns the flags in a file of JSON or YAML. Raises Fault, which names the line or the flag."""
    document = _parse(content)
    flags = document.get("flags") if isinstance(document, dict) else None
    if not isinstance(flags, dict | list):
        raise Fault("there is no object 'flags', so this is no file of flagd")
    found = FlagdFile()
    found.left_out += [f"the field {shown(name)}" for name in document if name not in _FILE_FIELDS]
    common = document.get("metadata") or {}
    if not isinstance(common, dict):
        raise Fault(f"metadata is {shown(common)}, not an object")
    expansion = _Expansion(document.get("$evaluators"))
    size_bytes = 0
    for name, fields in flags.items() if isinstance(flags, dict) else _named(flags):
        try:
            value, unknown = _read(name, fields, expansion, common)
        except Fault as fault:
            raise Fault(f"flag {name}: {fault}") from None
        if (size_bytes := size_bytes + len(value)) > FILE_BYTES_MAX:
            raise Fault(
                f"the flags of the file have more than {size_text(FILE_BYTES_MAX)} together"
            )
        definition = read(value)
        if (earlier := found.flags.get(name, definition)) != definition:
            flag_set = earlier.metadata.get("flagSetId")
            origin = "" if flag_set is None else f" of the flag set {shown(flag_set)}"
            found.left_out.append(f"flag {name}{origin}, as a later flag has the same name")
        found.flags[name] = definition
        found.left_out += [f"the field {shown(each)} of flag {name}" for each in unknown]
    return found


def _parse(content: bytes) -> Any:
    try:
        written = decode(content)
        if written.lstrip().startswith(("{", "[")):
            return read_json(written)
        # The import is late, because not every program that uses the client has PyYAML.
        from coordinator_common.configuration.yaml_text import read_yaml_as_json

        parts = [part for part in read_yaml_as_json(written) if part is not None]
    except InvalidDocument as error:
        raise Fault(str(error)) from None
    except ModuleNotFoundError:
        raise Fault("YAML needs PyYAML: pip install pyyaml") from None
    if len(parts) > 1:
        raise Fault(f"--- divides the file into {len(parts)} documents: import one at a time")
    return parts[0] if parts else None


def _named(flags: list[Any]) -> Iterator[tuple[str, Document]]:
    """Yields the name and fields of each flag, for a file whose `flags` is a list instead of an object."""
    for number, fields in enumerate(flags):
        if not isinstance(fields, dict) or not isinstance(fields.get("key"), str):
            raise Fault(f"flags[{number}] is not an object with a text as its 'key'")
        yield fields["key"], fields


def _read(
    name: str, fields: Any, expansion: _Expansion, common: Document
) -> tuple[bytes, list[str]]:
    """Returns the encoded definition of one flag, and the names of the fields that were left out of it."""
    if not isinstance(fields, dict):
        raise Fault(f"{shown(fields)} is not an object")
    known = {each: value for each, value in fields.items() if each in _FIELDS}
    unknown = {each: value for each, value in fields.items() if each not in _FIELDS}
    if unknown.get("key") == name:
        del unknown["key"]
    known.setdefault("variants", _BOOLEAN)
    # YAML reads an unquoted variant name such as `true` or `1` as a boolean or a number.
    default = known.get("defaultVariant")
    known["defaultVariant"] = text(default) if isinstance(default, int | float) else default or None
    known["targeting"] = expansion.of(known.get("targeting")) or None
    if isinstance(own := known.get("metadata") or {}, dict):
        description = unknown.get("description")
        if isinstance(description, str) and own.get("description", description) == description:
            own = own | {"description": unknown.pop("description")}
        known["metadata"] = common | own
    _check_texts(known)
    return new_definition(name, known), list(unknown)


def _check_texts(fields: Document) -> None:
    """Raises Fault if the strings in a flag exceed the size limit of a definition.

    This is checked before the flag is encoded, because references and YAML aliases can repeat a long string many times.
    """
    pending: list[Any] = [fields]
    left = SIZE_BYTES_MAX
    for each in pending:
        if isinstance(each, dict):
            pending += (*each, *each.values())
        elif isinstance(each, list):
            pending += each
        elif isinstance(each, str) and (left := left - len(each)) < 0:
            raise Fault(f"it has more than {size_text(SIZE_BYTES_MAX)}")


class _Expansion:
    """Replaces each `$ref` in a flagd file with the shared rule that it names."""

    def __init__(self, shared: Any) -> None:
        self._shared = shared if isinstance(shared, dict) else {}
        self._count = 0
        self._values = 0

    def of(self, rule: Any) -> Any:
        """Returns the rule of a flag with its references replaced by the shared rules. Raises Fault."""
        self._count = 0
        return self._expand(rule, 0)

    def _expand(self, rule: Any, depth: int) -> Any:
        self._values += 1
        if self._values > RULE_VALUES_MAX:
            raise Fault(f"the rules of the file have more than {RULE_VALUES_MAX} values")
        rule = self._resolve(rule)
        # The limit is doubled, because each operation nests two JSON levels: an object and its argument list.
        if depth > 2 * DEPTH_MAX + 1:
            raise Fault(
                f"there are more than {DEPTH_MAX} operations within each other, or references lead in a circle"
            )
        if isinstance(rule, list):
            return [self._expand(item, depth + 1) for item in rule]
        if isinstance(rule, dict):
            return {operator: self._expand(given, depth + 1) for operator, given in rule.items()}
        return rule

    def _resolve(self, rule: Any) -> Any:
        """Follows `$ref` references until it reaches a rule that is not a reference, and returns that rule."""
        while isinstance(rule, dict) and "$ref" in rule:
            name = rule["$ref"]
            if not isinstance(name, str) or name not in self._shared:
                raise Fault(f"there is no shared rule {shown(name)} in '$evaluators'")
            self._count += 1
            if self._count > REFERENCES_MAX:
                raise Fault(
                    f"there are more than {REFERENCES_MAX} references, or they lead in a circle"
                )
            rule = self._shared[name]
        return rule


def write_flagd(definitions: Mapping[str, Definition]) -> Document:
    """Returns the flagd file for these flags. A rollout becomes a rule that selects the same users."""
    return {"flags": {name: _write(definition) for name, definition in definitions.items()}}


def not_exported(definitions: Mapping[str, Definition]) -> Iterator[str]:
    """Describes what `write_flagd` leaves out."""
    for name, definition in definitions.items():
        if definition.rollout and (definition.rollout.steps or definition.rollout.gates):
            yield f"the steps and gates of flag {name}"


def _write(definition: Definition) -> Document:
    if (off := switched_off(definition)) is not None:
        # A flag is switched off by wrapping its rule in an `if` that is always true. Keep that `if` outermost, so that
        # an import of the file recognises the flag as switched off.
        inner = _write(msgspec.structs.replace(definition, targeting=own_rule(definition)))
        return inner | {"targeting": behind_switch(inner.get("targeting"), off)}
    fields: Document = msgspec.to_builtins(definition)
    rollout = fields.pop("rollout", None)
    # flagd requires the `state` field, even if it has the default value.
    fields["state"] = definition.state
    if rollout is None or definition.rollout is None or not definition.rollout.percent:
        return fields
    if definition.rollout.percent == 100:
        return fields | {"defaultVariant": definition.rollout.variant}
    fraction = _fraction(definition.rollout, definition.default_variant)
    rule = definition.targeting
    if not rule:
        return fields | {"targeting": fraction}
    if _returns_names(rule):
        return fields | {"targeting": {"or": [rule, fraction]}}
    # This rule may return false, which selects the variant named `false`. With `or`, such users would fall through to
    # the rollout, so test for null explicitly.
    return fields | {"targeting": {"if": [{"===": [rule, None]}, fraction, rule]}}


def _fraction(rollout: Rollout, default: str | None) -> Document:
    """Returns the rule that gives a variant to the same users as a rollout."""
    share = Fraction(repr(rollout.percent)) / 100
    if share.denominator > WEIGHTS_MAX:
        share = share.limit_denominator(WEIGHTS_MAX)
    inside, total = share.numerator, share.denominator
    if total < 100 and 100 % total == 0:
        inside, total = inside * 100 // total, 100
    return {"fractional": [[rollout.variant, inside], [default, total - inside]]}


def _returns_names(rule: Any) -> bool:
    """Returns whether a rule certainly returns the name of a variant or null, and never false."""
    if isinstance(rule, str) or rule is None:
        return rule != ""
    if not isinstance(rule, dict):
        return False
    ((operator, given),) = rule.items()
    if operator != "if" or not isinstance(given, list) or len(given) < 2:
        return operator == "fractional" and all(
            _returns_names(part[0]) for part in given if isinstance(part, list)
        )
    return all(map(_returns_names, [*given[1::2], *(given[-1:] if len(given) % 2 else ())]))
