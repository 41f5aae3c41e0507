"""Recognises the writes that turn a feature flag off, which are a way out (`rules.py`).

A flag can be on in several ways, such as by its default variant, a rule or a rollout. A write is only accepted if it
removes at least one of these ways from an existing flag, and adds none. While space is short, no write can turn the
flag on again. So each flag can be written only a few times, and the state can't grow without bound.
"""

import asyncio
import re

import msgspec

from coordinator.state.archive import FLAGS
from coordinator.state.commands import (
    UNREADABLE,
    Compare,
    Op,
    Operator,
    Put,
    Range,
    Selector,
    Target,
    Txn,
)
from coordinator.state.machine import StateMachine
from coordinator_common.flags.definitions import SWITCHED_OFF

GROWTH_BYTES_MAX = 1024
"""How much a flag's definition may grow when the flag is turned off.

This leaves room for the new value of the field `state`, the rule that switches the flag off, the reason why a rollout
ended, and numbers that are formatted differently.
"""

REPEAT_S = 1.0
"""How long after admitting an unconditional write of a flag this member refuses further unconditional writes of it.

Only writes that would replace the same revision of the flag are refused.

The first write may not be applied yet, so the others would be compared with an outdated definition.
"""


class _Rollout(msgspec.Struct):
    percent: float = 0
    steps: list[msgspec.Raw] = []
    schedule: dict[str, msgspec.Raw] | None = None
    stopped: str = ""


class _Definition(msgspec.Struct):
    """The fields of a flag's definition that determine in which ways the flag is on."""

    variants: dict[str, msgspec.Raw]
    state: str = "ENABLED"
    default_variant: str | None = msgspec.field(name="defaultVariant", default=None)
    targeting: dict[str, msgspec.Raw] | None = None
    rollout: _Rollout | None = None


_decode = msgspec.json.Decoder(_Definition).decode
_ALL_WAYS = frozenset(("programs", "enabled", "default", "rule", "rollout", "schedule"))
"""All ways in which a flag can be on.

`programs` means that the applications which evaluate the flag can fall back to the default value in their own code,
which may be "on". That is so even for a flag whose state is DISABLED.
"""
_SWITCH = re.compile(rb'\[\s*"%s"\s*,' % SWITCHED_OFF.encode())
"""Matches the beginning of the arguments of the targeting rule that switches a flag off."""


def _ways_on(value: bytes) -> frozenset[str]:
    """Returns the ways in which a flag is on; all of them for a definition that can't be read."""
    try:
        flag = _decode(value)
    except UNREADABLE:
        return _ALL_WAYS
    if flag.state == "DISABLED":
        return frozenset(("programs",))
    if _SWITCH.match(memoryview((flag.targeting or {}).get("if", b""))):
        return frozenset()
    default = flag.variants.get(flag.default_variant or "", b"")
    rollout = flag.rollout or _Rollout()
    ways = {
        "programs": True,
        "enabled": True,
        "default": flag.default_variant != "off" and bytes(default) != b"false",
        "rule": flag.targeting,
        "rollout": rollout.percent,
        "schedule": rollout.steps or (rollout.schedule and not rollout.stopped),
    }
    return frozenset(way for way, used in ways.items() if used)


def turns_off(op: Op, state: StateMachine) -> bool:
    """Returns whether an operation does nothing but turn a flag off."""
    txn = op if isinstance(op, Txn) else Txn((), (op,))
    if len(txn.success) != 1 or not all(isinstance(op, Range) for op in txn.failure):
        return False
    (put,) = txn.success
    if not isinstance(put, Put) or put.sequence or put.keep_value:
        return False
    old = state.get(put.key) if put.key.startswith(FLAGS) else None
    if old is None or len(put.value) > len(old.value) + GROWTH_BYTES_MAX:
        return False
    # The only condition allowed is that the flag is unchanged. With any other condition, the transaction could fail
    # again and again, and each attempt would add its result to the results that the state stores for retries.
    unchanged = Compare(Selector(put.key), Operator.EQUAL, Target.MOD_REVISION, old.mod_revision)
    if txn.compares not in ((), (unchanged,)):
        return False
    return _ways_on(put.value) < _ways_on(old.value)


class Repeats:
    """Remembers the recent unconditional writes that turned a flag off; see `REPEAT_S`."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state
        self._loop = asyncio.get_running_loop()
        self._admitted_at: dict[tuple[bytes, int], float] = {}
        """When each write was admitted, by the flag's key and the revision that it replaces.

        A restart forgets them, which only admits each write once more.
        """

    def admit(self, op: Op | None, put: Put, *, record: bool) -> bool:
        """Returns whether `op`, whose only put is `put`, repeats no recent write."""
        if (isinstance(op, Txn) and op.compares) or (old := self._state.get(put.key)) is None:
            return True
        key, now = (put.key, old.mod_revision), self._loop.time()
        self._admitted_at = {k: at for k, at in self._admitted_at.items() if now - at < REPEAT_S}
        if key in self._admitted_at:
            return False
        if record:
            self._admitted_at[key] = now
        return True
