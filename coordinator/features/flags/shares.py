"""Calculates which fraction of users gets each variant of a flag, from its rule, rollout and default together.

The fractions are calculated, not sampled. Both the rollout and the rule operator `fractional` split users by the same
hash of the user's id. So a group of users is a range of hash values, written as fractions of the whole range.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from coordinator_common.flags import targeting
from coordinator_common.flags.evaluation import Flag
from coordinator_common.flags.values import text

_FLAG_KEY = msgspec.json.encode({"var": targeting.FLAG_KEY})
_VARYING = re.compile(rb'"(?:var|missing|missing_some|fractional|map|filter|all|some|none)":')
"""Matches the operators whose results depend on the user, and the operators that loop over lists."""


class Share(Struct, kw_only=True):
    """One variant of a feature flag, and the percentage of the users in a `Group` who get that variant."""

    variant: Annotated[
        str | None,
        Meta(description="The name of the variant, or null if each program uses its own default."),
    ]
    percent: Annotated[float, Meta(description="The percentage of the group's users.")]


class Group(Struct, kw_only=True):
    """The users who have the same first matching condition in a flag's targeting rule."""

    when: Annotated[
        Any,
        Meta(
            description="The condition that the group's users meet. It is missing for the last group, which has all "
            "remaining users."
        ),
    ] = UNSET
    shares: (
        Annotated[
            list[Share],
            Meta(
                description="The percentage of the group's users that gets each variant. Users are split among "
                "variants by a hash of their id or of other attributes. The calculation assumes that no user lacks the "
                "id or those attributes. The field is missing if the percentages depend on the values of users' "
                "attributes."
            ),
        ]
        | UnsetType
    ) = UNSET


class _Unknown(Exception):
    """Raised if the result of a rule depends on more than the hash of a user."""


def groups_of(flag: Flag) -> list[Group]:
    """Groups users by the conditions of an enabled flag's rule, and returns each group's percentages per variant."""
    groups = []
    for when, result in _branches(flag, flag.definition.targeting or None):
        groups.append(group := Group(when=when))
        try:
            group.shares = _Tally(flag).of(result)
        except _Unknown:
            continue
    return groups


def condition_met(flag: Flag, user: str | None, attributes: Mapping[str, Any]) -> Any:
    """Returns the first condition that a user meets, or UNSET. A condition that raises an error is not met."""
    for when, _ in _branches(flag, flag.definition.targeting or None):
        if when is UNSET or _evaluate(flag, {"!!": [when]}, user, attributes):
            return when
    return UNSET


def _branches(flag: Flag, rule: Any) -> Iterator[tuple[Any, Any]]:
    """Yields `(condition, result)` for each branch that depends on the user, then `(UNSET, result)` for the rest."""
    while (arguments := _arguments(rule, "if", "?:")) is not None:
        rule = arguments[-1] if len(arguments) % 2 else None
        for when, result in zip(arguments[::2], arguments[1::2], strict=False):
            if not _is_constant(when):
                yield when, result
            elif _evaluate(flag, {"!!": [when]}):
                rule = result
                break
    yield UNSET, rule


def _arguments(rule: Any, *operators: str) -> list[Any] | None:
    """Returns the arguments of a rule, or None if its operator is not in `operators`."""
    if not isinstance(rule, dict):
        return None
    ((operator, given),) = rule.items()
    if operator not in operators:
        return None
    return given if isinstance(given, list) else [given]


def _is_constant(rule: Any) -> bool:
    return not _VARYING.search(msgspec.json.encode(rule).replace(_FLAG_KEY, b""))


def _evaluate(
    flag: Flag, rule: Any, user: str | None = None, attributes: Mapping[str, Any] | None = None
) -> Any:
    """Returns the result of a part of a flag's rule; None if it fails."""
    try:
        return targeting.build({"if": [rule]}, flag.key, ())(user, attributes or {})
    except Exception:
        # A rule's constants can have any type, so catch every error, as the evaluation of a whole rule does.
        return None


class _Tally:
    """Adds up the fraction of users that gets each variant."""

    def __init__(self, flag: Flag) -> None:
        self._flag = flag
        self._shares: dict[str | None, float] = defaultdict(float)

    def of(self, rule: Any) -> list[Share]:
        """Returns the percentage of users that `rule` gives each variant, the largest first. Raises _Unknown."""
        self._add(rule, 0.0, 1.0, None)
        found = sorted(self._shares.items(), key=lambda item: -round(item[1], 9))
        return [
            Share(variant=variant, percent=percent)
            for variant, share in found
            if (percent := round(100 * share, 6))
        ]

    def _add(self, rule: Any, low: float, high: float, weight: float | None) -> None:
        """Adds the variants that `rule` gives to the users whose hashes are between `low` and `high`.

        An enclosing `fractional` may hash a custom value instead of the user's id. Then only some of the users in this
        range reach `rule`, and `weight` is the fraction that does.
        """
        when, rule = next(_branches(self._flag, rule))
        if when is not UNSET:
            raise _Unknown
        if (arguments := _arguments(rule, "fractional")) is not None:
            self._split(arguments, low, high, weight)
            return
        if isinstance(rule, dict | list):
            rule = _evaluate(self._flag, rule) if _is_constant(rule) else None
            if rule is None:
                raise _Unknown
        definition, scale = self._flag.definition, 1.0 if weight is None else weight
        if rule is not None:
            if text(rule) not in definition.variants:
                raise _Unknown
            self._shares[text(rule)] += (high - low) * scale
            return
        edge = low
        if (rollout := definition.rollout) is not None:
            edge = min(max(rollout.percent / 100, low), high)
            self._shares[rollout.variant] += (edge - low) * scale
        self._shares[definition.default_variant] += (high - edge) * scale

    def _split(self, parts: list[Any], low: float, high: float, weight: float | None) -> None:
        other_hash = not isinstance(parts[0], list)
        if other_hash:
            by, *parts = parts
            # Give up on nested splits by custom values, because their hashes may not be independent.
            if weight is not None or _is_constant(by):
                raise _Unknown
        weights = [part[1] if len(part) == 2 else 1 for part in parts]
        if any(isinstance(each, dict) for each in weights):
            raise _Unknown
        total, reached = sum(weights), 0
        for part, each in zip(parts, weights, strict=True):
            start, end = max(low, reached / total), min(high, (reached + each) / total)
            reached += each
            if other_hash:
                self._add(part[0], low, high, each / total)
            elif start < end:
                self._add(part[0], start, end, weight)
