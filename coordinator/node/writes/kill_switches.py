"""Lets feature flags be turned off while other writes are refused for lack of space.

Such a write must leave an existing flag less on than it was, and nothing can turn it on again meanwhile. So each flag
can be written only a few times, and the state can't grow without bound.
"""

from __future__ import annotations

import asyncio
import re

import msgspec

from coordinator.state.archive import FLAGS
from coordinator.state.commands import (
    UNREADABLE,
    Compare,
    Operator,
    Put,
    Range,
    Selector,
    Target,
    Txn,
)
from coordinator.state.description import Description
from coordinator.state.machine import StateMachine
from coordinator_common.flags.definitions import SWITCHED_OFF

GROWTH_BYTES_MAX = 1024
"""By how much the definition may grow: its state and switch, why a rollout ended, and numbers in another form."""

REPEAT_S = 1.0
"""How long a write without a condition keeps others from replacing the same revision, as it may not be applied yet."""


class _Rollout(msgspec.Struct):
    percent: float = 0
    steps: list[msgspec.Raw] = []
    schedule: dict[str, msgspec.Raw] | None = None
    stopped: str = ""


class _Definition(msgspec.Struct):
    """The fields of a flag that say how far it is on."""

    variants: dict[str, msgspec.Raw]
    state: str = "ENABLED"
    default_variant: str | None = msgspec.field(name="defaultVariant", default=None)
    targeting: dict[str, msgspec.Raw] | None = None
    rollout: _Rollout | None = None


_decode = msgspec.json.Decoder(_Definition).decode
_ALL_WAYS = frozenset(("programs", "enabled", "default", "rule", "rollout", "schedule"))
"""`programs`: a disabled flag is still on in the programs whose own default is on."""
_SWITCH = re.compile(rb'\[\s*"%s"\s*,' % SWITCHED_OFF.encode())
"""How the arguments of the rule begin that switches a flag off."""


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


class KillSwitches:
    """Decides which writes that add data are accepted in spite of a lack of space."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state
        self._loop = asyncio.get_running_loop()
        self._admitted_at: dict[tuple[bytes, int], float] = {}
        """By key and its revision, for recent writes without a condition."""

    def admit(self, command: Description) -> bool:
        """Returns whether a command does nothing but turn a flag off, and may be proposed."""
        if (op := command.effect) is None:
            return False
        txn = op if isinstance(op, Txn) else Txn((), (op,))
        if len(txn.success) != 1 or not all(isinstance(op, Range) for op in txn.failure):
            return False
        (put,) = txn.success
        if not isinstance(put, Put) or put.sequence or put.keep_value:
            return False
        old = self._state.get(put.key) if put.key.startswith(FLAGS) else None
        if old is None or len(put.value) > len(old.value) + GROWTH_BYTES_MAX:
            return False
        # With any other condition, it could fail again and again, and add a stored result each time.
        unchanged = Compare(
            Selector(put.key), Operator.EQUAL, Target.MOD_REVISION, old.mod_revision
        )
        if txn.compares not in ((), (unchanged,)):
            return False
        return _ways_on(put.value) < _ways_on(old.value) and (
            bool(txn.compares) or self._take_turn((put.key, old.mod_revision))
        )

    def _take_turn(self, key: tuple[bytes, int]) -> bool:
        now = self._loop.time()
        self._admitted_at = {k: at for k, at in self._admitted_at.items() if now - at < REPEAT_S}
        if key in self._admitted_at:
            return False
        self._admitted_at[key] = now
        return True
