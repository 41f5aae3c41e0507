"""Evaluates a flag for a user."""

from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from coordinator_common.budget import OverBudget
from coordinator_common.flags import buckets, targeting
from coordinator_common.flags.definitions import (
    DISABLED,
    Definition,
    Rollout,
    check_bytes,
    check_fields,
    key_fault,
    kind_of,
    read,
    write,
)
from coordinator_common.flags.faults import Fault
from coordinator_common.flags.switch import switched_off, variants_given
from coordinator_common.flags.values import text
from coordinator_common.validation import shown

STATIC, MATCH, DEFAULT, SPLIT, OFF, ERROR = (
    "STATIC",
    "TARGETING_MATCH",
    "DEFAULT",
    "SPLIT",
    "DISABLED",
    "ERROR",
)
"""The reasons that an evaluation can give for its result, named as in OpenFeature.

In this order they mean: everybody gets this value; a rule applied; no rule applied; a rollout chose the value by the
user's hash; the flag is disabled; the evaluation failed.
"""
FLAG_NOT_FOUND, TYPE_MISMATCH = "FLAG_NOT_FOUND", "TYPE_MISMATCH"
PARSE_ERROR, INVALID_CONTEXT, GENERAL = "PARSE_ERROR", "INVALID_CONTEXT", "GENERAL"
NOT_READY = "PROVIDER_NOT_READY"
"""The error codes. `PARSE_ERROR` means that the flag has no valid definition, and `NOT_READY` that none was loaded."""

SCALARS = frozenset({bool, str, int, float})


class Document:
    """The value of a flag of type object. Each reader gets its own copy, because readers may change the value."""

    __slots__ = ("content",)

    def __init__(self, value: Any) -> None:
        self.content = msgspec.json.encode(value)
        """The value as JSON."""

    def copy(self) -> Any:
        """Returns a new copy of the value."""
        return msgspec.json.decode(self.content)


class Evaluation(msgspec.Struct, frozen=True, gc=False):
    """The value of a flag for a user, and the reason for that value."""

    value: Any
    """The flag's value. None means that there is no value, and that the default in the program's code applies."""
    reason: str
    """The reason, as OpenFeature names it: `STATIC`, `TARGETING_MATCH`, `SPLIT`, `DEFAULT`, `DISABLED` or `ERROR`."""
    variant: str | None = None
    """The name under which the flag's definition lists this value, such as `on`."""
    error: str | None = None
    """The code of an error, as in OpenFeature, such as `FLAG_NOT_FOUND`."""
    message: str = ""
    """A description of the error, if there is one."""
    metadata: Mapping[str, bool | int | float | str] = {}
    """The metadata of the flag."""

    def for_default(self, key: str, default: Any) -> Evaluation:
        """Returns this evaluation of flag `key` with its value converted to the type of the program's `default`.

        If the value has another type, the result has `default` as its value, and the error `TYPE_MISMATCH`.
        """
        value = self.value
        if value.__class__ is default.__class__ and value.__class__ in SCALARS:
            return self
        value, fits = fit(value, default)
        if fits:
            return msgspec.structs.replace(self, value=value)
        message = f"flag {key} has no value of type {type(default).__name__}"
        return Evaluation(
            default, ERROR, error=TYPE_MISMATCH, message=message, metadata=self.metadata
        )


Evaluate = Callable[[str | None, Mapping[str, Any]], Evaluation]


class Flag:
    """A flag that is ready to be evaluated."""

    __slots__ = ("definition", "evaluate", "fractions", "key", "kind")

    def __init__(self, key: str, definition: Definition) -> None:
        """Raises Fault if the flag's targeting rule is invalid."""
        self.key = key
        self.definition = definition
        self.kind = kind_of(next(iter(definition.variants.values())))
        self.fractions = any(isinstance(value, float) for value in definition.variants.values())
        """Whether any variant is a float. If so, APIs with separate number types return every variant as a float."""
        self.evaluate: Evaluate = _build(key, definition)
        """Evaluates the flag for a user, given the user's id and attributes. It never raises an error."""

    @property
    def constant(self) -> bool:
        """Whether all users get the same value."""
        given = variants_given(self.definition)
        return given is not None and len(given) == 1


def read_flag(key: str, value: bytes) -> Flag:
    """Parses and compiles the stored definition of the flag named `key`. Raises Fault."""
    return Flag(key, read(value))


def new_definition(key: str, document: Mapping[str, Any]) -> bytes:
    """Validates a new definition, and returns it encoded as JSON for storage. Raises Fault."""
    if (fault := key_fault(key)) is not None:
        raise Fault(f"the name {fault}")
    if not isinstance(document, Mapping):
        raise Fault("it is not an object")
    check_fields(document)
    try:
        content = msgspec.json.encode(document)
    except (TypeError, ValueError, RecursionError) as error:
        raise Fault(f"it can't be written as JSON: {error}") from None
    value = write(read_flag(key, content).definition)
    check_bytes(value)
    return value


def fit(value: Any, default: Any) -> tuple[Any, bool]:
    """Converts a value to the type of a program's default.

    Returns the converted value and True, or the default and False if the types differ.
    """
    if value is None:
        return default, True
    if isinstance(value, Document):
        value = value.copy()
    if default is None:
        return value, True
    if isinstance(value, dict | list):
        scalar = isinstance(default, str | int | float)
        fits = not scalar and isinstance(default, Mapping) == isinstance(value, dict)
        return (value, True) if fits else (default, False)
    kind = kind_of(default)
    if kind != kind_of(value):
        return default, False
    if kind != "number":
        return value, True
    if isinstance(default, float):
        return float(value), True
    return (int(value), True) if value == int(value) else (default, False)


def failed(code: str, message: str) -> Evaluation:
    """Returns the result of an evaluation that failed."""
    return Evaluation(None, ERROR, error=code, message=message)


def for_invalid_user(found: Evaluation, message: str) -> Evaluation:
    """Returns the result for a user whose id is invalid. `found` is the result for a user without an id.

    If a rule has matched, or everybody gets the same value, `found` is returned unchanged. Otherwise the result is an
    error. Always returning an error would be unsafe: on an error, OpenFeature uses the default in the program's code,
    which could turn on a feature that was switched off.
    """
    if found.reason != DEFAULT:
        return found
    return msgspec.structs.replace(found, reason=ERROR, error=INVALID_CONTEXT, message=message)


def _build(key: str, definition: Definition) -> Evaluate:
    """Returns the function that evaluates a flag. Its few possible results are created in advance."""
    metadata = definition.metadata
    variants = {
        name: Document(value) if isinstance(value, dict | list) else value
        for name, value in definition.variants.items()
    }

    def results(reason: str) -> dict[str | None, Evaluation]:
        return {
            name: Evaluation(value, reason, name, metadata=metadata)
            for name, value in variants.items()
        } | {None: Evaluation(None, DEFAULT, metadata=metadata)}

    # Build the rule first, so that an invalid rule raises Fault even if the flag is disabled.
    rule = (
        targeting.build(definition.targeting, key, tuple(variants))
        if definition.targeting
        else None
    )
    if definition.state == DISABLED:
        disabled = Evaluation(None, OFF, metadata=metadata)
        return lambda user, attributes: disabled
    if (off := switched_off(definition)) is not None:
        only = results(STATIC)[off]
        return lambda user, attributes: only
    rest = _build_rest(key, definition, results, STATIC if rule is None else DEFAULT)
    if rule is None:
        return rest
    matches = results(MATCH)

    def evaluate(user: str | None, attributes: Mapping[str, Any]) -> Evaluation:
        try:
            found = rule(user, attributes)
            if found is None:
                return rest(user, attributes)
            if found.__class__ is not str:
                found = text(found)
            match = matches.get(found)
        except OverBudget:
            steps = targeting.STEPS_MAX
            return failed(
                GENERAL, f"the rule of flag {key} takes more than {steps} steps for this user"
            )
        except Exception as error:
            # Catch every error, because a user's attributes can be anything, such as a number too large for a float.
            return failed(GENERAL, f"the rule of flag {key} failed: {error!r}")
        if match is None:
            return failed(
                GENERAL, f"the rule of flag {key} returned {shown(found)}, which is no variant"
            )
        return match

    return evaluate


def _build_rest(
    key: str,
    definition: Definition,
    results: Callable[[str], dict[str | None, Evaluation]],
    reason: str,
) -> Evaluate:
    """Returns the function that evaluates the flag for users to whom no targeting rule applies."""
    rollout = definition.rollout or Rollout(variant="")
    if not 0 < rollout.percent < 100:
        chosen = rollout.variant if rollout.percent else definition.default_variant
        only = results(reason)[chosen]
        return lambda user, attributes: only
    prefix, limit = buckets.flag_prefix(key), buckets.limit(rollout.percent, 100)
    split = results(SPLIT)
    inside, outside = split[rollout.variant], split[definition.default_variant]
    unknown = results(DEFAULT)[definition.default_variant]

    def evaluate(user: str | None, attributes: Mapping[str, Any]) -> Evaluation:
        if not user:
            return unknown
        try:
            return inside if buckets.hash_of_user(prefix, user) < limit else outside
        except UnicodeEncodeError:
            return failed(GENERAL, f"the user of flag {key} is not text: {user!r}")

    return evaluate
