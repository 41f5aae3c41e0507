"""The checks of lock histories detect two simultaneous holders, and accept correct histories."""

import pytest

from tests.linearizability.tenures import Tenure, guarded_value, late_guarded_writes, two_holders

FIRST = Tenure("l", "a", 5, 1.0, 3.0)


@pytest.mark.parametrize(
    ("other", "wrong"),
    [
        (Tenure("l", "b", 6, 3.1, 4.0), False),
        (Tenure("l", "b", 6, 2.9, 4.0), True),
        (Tenure("m", "b", 6, 2.9, 4.0), False),
        (Tenure("l", "b", 5, 3.1, 4.0), True),
        (Tenure("l", "b", 4, 3.1, 4.0), True),
        (Tenure("l", "told too late", 4, 2.0, 0.5), False),
    ],
)
def test_tenures_follow_each_other_in_the_order_of_their_fences(other, wrong):
    assert len([*two_holders([FIRST, other])]) == wrong


def test_a_guarded_write_of_an_earlier_holder_is_found():
    writes = [guarded_value(*each, "x") for each in (("l", 5), ("l", 7), ("m", 2), ("l", 7))]
    assert not [*late_guarded_writes(["other", *writes])]
    assert len([*late_guarded_writes([*writes, writes[0]])]) == 1
