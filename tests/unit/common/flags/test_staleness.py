"""The rule by which `coordctl flag list --stale` and the HTTP API find flags that can be deleted."""

import math

import pytest

from coordinator_common.flags.use import is_stale


@pytest.mark.parametrize(
    ("constant", "evaluated_s", "written_s", "known_since_s", "stale"),
    [
        (False, None, 5, math.inf, True),
        (False, 9, 5, math.inf, True),
        (False, 11, 5, math.inf, False),
        (True, 11, 5, math.inf, True),
        (True, None, 11, math.inf, False),
        (True, None, None, 5, False),
        (True, None, 99, 5, True),
        (True, None, 5, 11, True),
    ],
)
def test_a_stale_flag_is_old_and_either_constant_or_unused(
    constant, evaluated_s, written_s, known_since_s, stale
):
    facts = {"constant": constant, "evaluated_s": evaluated_s, "known_since_s": known_since_s}
    assert is_stale(10, written_s=lambda: written_s, **facts) is stale
