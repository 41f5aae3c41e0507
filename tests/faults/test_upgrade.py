"""Upgrading a cluster of an earlier release while clients use it."""

from pathlib import Path

import pytest

from tests.faults import releases
from tests.faults.old_sources import source_of
from tests.faults.upgrade import (
    examine_without_majority,
    hold_and_go_back,
    mix,
    mix_with_equal_digests,
    reopen,
    upgrade,
    upgrade_to_archive,
)
from tests.support.certificates import needs_openssl


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source of the first release."""
    return source_of(releases.EARLY_BUILD, tmp_path_factory.mktemp("releases"))


@needs_openssl
@pytest.mark.full
@pytest.mark.timeout(300)
async def test_clients_have_no_failures_during_an_upgrade(tmp_path: Path, old: Path) -> None:
    assert not await upgrade(tmp_path / "fleet", old)


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_mixed_releases_work_until_all_members_are_upgraded(
    tmp_path: Path, old: Path
) -> None:
    await mix(tmp_path / "fleet", old)


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_the_archive_begins_when_all_members_are_upgraded(tmp_path: Path) -> None:
    assert not await upgrade_to_archive(tmp_path / "fleet", source_of(releases.V0_1_0, tmp_path))


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_members_of_the_second_release_keep_the_same_state(tmp_path: Path) -> None:
    await mix_with_equal_digests(tmp_path / "fleet", source_of(releases.V0_1_0, tmp_path))


@pytest.mark.full
@pytest.mark.timeout(300)
@pytest.mark.parametrize("commit", [releases.EARLY_BUILD, releases.V0_1_0])
async def test_folders_and_backups_of_a_release_open_whole(tmp_path: Path, commit: str) -> None:
    await reopen(tmp_path / "fleet", source_of(commit, tmp_path))


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_a_node_can_go_back_while_the_format_is_held(tmp_path: Path) -> None:
    await hold_and_go_back(tmp_path / "fleet", source_of(releases.V0_1_0, tmp_path))


@pytest.mark.full
@pytest.mark.timeout(300)
async def test_the_doctor_needs_no_log_in_at_the_second_release(tmp_path: Path) -> None:
    await examine_without_majority(tmp_path / "fleet", source_of(releases.V0_1_0, tmp_path))
