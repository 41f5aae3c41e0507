"""Sizes in messages."""

import pytest

from coordinator_common.sizes import over_limit, size_text


@pytest.mark.parametrize(
    ("size_bytes", "text"),
    [
        (0, "0 bytes"),
        (1, "1 byte"),
        (1023, "1023 bytes"),
        (1024, "1 KiB"),
        (1_572_864, "1.5 MiB"),
        ((1 << 30) - 1, "1 GiB"),
        (1 << 52, "4096 TiB"),
    ],
)
def test_a_size_gets_the_largest_unit_that_fits(size_bytes, text):
    assert size_text(size_bytes) == text


def test_a_size_never_looks_equal_to_the_limit_that_it_exceeds():
    assert over_limit(3 << 20, 1 << 20) == "3 MiB, the limit is 1 MiB"
    assert over_limit((1 << 20) + 20, 1 << 20) == "20 bytes too much, the limit is 1 MiB"
