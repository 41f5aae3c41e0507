"""Users take turns in the queue, however much work one of them adds."""

from coordinator.work.fair_queue import FairQueue


async def test_users_take_turns_and_cancelled_work_leaves() -> None:
    turns = FairQueue()
    joined = [turns.join(user) for user in "aaaabb"]
    joined[1].cancel()
    assert "".join(iter(turns.wake, None)) == "ababa"
