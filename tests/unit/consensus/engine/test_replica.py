"""Most files of this folder test how the parts of a replica work together; this one tests the rest."""

from pathlib import Path

from coordinator.consensus.interface import Role
from tests.unit.consensus.stage import Stage


async def test_changes_are_reported_once_and_nothing_runs_after_the_end(tmp_path: Path) -> None:
    stage = await Stage(tmp_path).start()
    await stage.lead()
    roles = [(status.role, status.term) for status in stage.application.statuses]
    assert roles[-1] == (Role.LEADER, 1)
    assert len(set(roles)) == len(roles)
    replica = stage.engine.replica
    reported = len(stage.application.statuses)
    await stage.stop()
    replica.scheduler.request_pass()
    replica.scheduler.run()
    await stage.settle()
    assert len(stage.application.statuses) == reported
    assert replica.ended


async def test_a_restart_uses_the_members_in_the_folder(tmp_path: Path) -> None:
    stage = Stage(tmp_path)
    async with stage:
        pass
    again = Stage(tmp_path, 5, stage.disk)
    async with again:
        assert len(again.engine.members) == 3, (
            "the members in the folder take precedence over the settings"
        )
