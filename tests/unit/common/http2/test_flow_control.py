"""The connection's flow-control window is replenished as data arrives, unless too much data is unread."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_common.http2.errors import ConnectionFailure
from coordinator_common.http2.flow_control import ReceiveWindow


def test_the_window_is_returned_on_receipt_in_few_updates() -> None:
    window = ReceiveWindow(size=100, unread_max=1_000)
    updates = []
    for _ in range(50):
        window.receive(10)
        if window.update_due:
            updates.append(window.take_increment())
    assert updates == [50] * 10
    assert window.unread == 500


def test_the_window_is_withheld_above_the_limit() -> None:
    window = ReceiveWindow(size=1_000, unread_max=100)
    window.receive(300)
    assert window.returnable == 100
    window.consume(50)
    assert window.returnable == 150
    window.consume(250)
    assert window.returnable == 300


def test_content_beyond_the_window_is_an_error() -> None:
    window = ReceiveWindow(size=10, unread_max=100)
    window.receive(10)
    with pytest.raises(ConnectionFailure):
        window.receive(1)


@given(st.lists(st.integers(-60, 60), max_size=100), st.integers(0, 200), st.integers(60, 300))
def test_no_window_is_lost(steps: list[int], unread_max: int, size: int) -> None:
    """Available, returnable and withheld bytes add up to the window; unread bytes above the limit are withheld."""
    window = ReceiveWindow(size, unread_max)
    for step in steps:
        if step > 0 and step <= window.available:
            window.receive(step)
        elif step < 0:
            window.consume(min(-step, window.unread))
        if window.update_due:
            window.take_increment()
        withheld = max(0, window.unread - unread_max)
        assert window.available + window.returnable + withheld == size
        assert window.returnable >= 0
        assert window.available > 0 or withheld, "a client whose data is read can always continue"
