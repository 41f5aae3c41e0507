"""Finding k of the audit in README.md: membership changes."""

from tests.pysyncobj_audit.scenario import Bench, require, scenario


@scenario
async def test_k_restart_config(bench: Bench) -> None:
    """A new member whose addition is committed is still a member after a restart."""
    member = await bench.member()
    await member.establish()
    await member.add_member(4)
    await member.receive_ack(member.last_index, 2, 3)
    assert member.commit_index == member.last_index and 4 in member.voters
    await member.kill()
    await member.start()
    await member.settle()
    require(4 in member.voters, f"its members are {sorted(member.voters)}")


@scenario
async def test_k_snapshot_future_config(bench: Bench) -> None:
    """A snapshot contains the members at its index, without uncommitted changes."""
    member = await bench.member()
    await member.establish()
    await member.propose(b"a", b"b")
    await member.receive_ack(member.last_index, 2, 3)
    await member.add_member(4)
    assert 4 in member.voters and member.commit_index < member.last_index
    await member.compact()
    members = member.members_in_snapshot
    require(members == {1, 2, 3}, f"it contains {sorted(members)}")


@scenario
async def test_k_two_at_once(bench: Bench) -> None:
    """A second change is refused until the first is committed."""
    member = await bench.member()
    await member.establish()
    await member.add_member(4)
    assert member.voters == {1, 2, 3, 4}
    await member.add_member(5)
    require(5 not in member.voters, "two changes are in progress")


@scenario
async def test_k_removed_reply(bench: Bench) -> None:
    """A late reply from a removed member does no harm."""
    member = await bench.member()
    await member.establish()
    await member.remove_member(3)
    await member.receive_ack(member.last_index, 2)
    assert member.voters == {1, 2} and member.commit_index == member.last_index
    await member.receive_ack(member.last_index, 3)
    require(not member.errors, f"it raised {member.errors!r}")
