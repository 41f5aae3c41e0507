"""A starting member founds a new cluster, joins a running cluster, or resumes from its data folder."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
import structlog.testing

from coordinator.consensus.folder import FORMAT_VERSION, IDENTITY, Identity, MemberFolder
from coordinator.consensus.interface import AddLearner
from coordinator.consensus.member_set import member_set_of
from coordinator.errors import ConfigError, DamageError
from coordinator.server.bootstrap import (
    InitialCluster,
    cluster_key,
    find_initial_cluster,
    first_members,
    join,
    member_id,
    warn_if_stale,
)
from coordinator.settings.core import Member, Settings, Timing
from tests.support.ports import find_free_ports
from tests.support.waiting import idle
from tests.unit.client.stage import Stage

QUICK = Timing(join_ms=1)


@pytest.fixture
async def stage() -> AsyncIterator[Stage]:
    async with Stage() as stage:
        yield stage


def config(path: Path, **more: object) -> Settings:
    settings = {"name": "n9", "data_dir": str(path), "peer_address": "n9:1", "timing": QUICK}
    return Settings(**{**settings, **more})  # type: ignore[arg-type]  # fields by name


def claim(path: Path, origin: InitialCluster) -> None:
    """Creates the identity of an empty folder, as the engine does."""
    folder = MemberFolder(path)
    member_set = member_set_of(origin.peers)
    this = origin.this
    folder.claim(Identity(FORMAT_VERSION, origin.cluster_key, this.id, this.name, member_set))
    folder.release()


def nobody() -> str:
    return f"127.0.0.1:{find_free_ports(1)[0]}"


def test_ids_are_deterministic_and_differ_between_clusters() -> None:
    assert member_id("t", "n1") == member_id("t", "n1") != member_id("t", "n2")
    assert member_id("t", "n1") != member_id("u", "n1")
    assert 0 < member_id("t", "n1") < 1 << 63
    assert cluster_key("t", ("a", "b")) == cluster_key("t", ("b", "a"))
    assert cluster_key("t", ("a",)) != cluster_key("t", ("a", "b"))


def test_a_member_alone_and_the_first_members(tmp_path: Path) -> None:
    alone = first_members(config(tmp_path))
    assert [(p.name, p.address, p.voter) for p in alone.peers] == [("n9", "n9:1", True)]
    cluster = (Member("n9", "n9:1"), Member("n1", "n1:1"))
    first = first_members(config(tmp_path, cluster=cluster))
    other = first_members(config(tmp_path, cluster=cluster, name="n1"))
    assert [p.name for p in first.peers] == ["n1", "n9"]
    assert (first.peers, first.cluster_key) == (other.peers, other.cluster_key)
    assert first.this.name == "n9"


async def test_a_used_data_folder_takes_precedence(tmp_path: Path) -> None:
    cluster = (Member("n9", "n9:1"), Member("n1", "n1:1"))
    origin = await find_initial_cluster(config(tmp_path, cluster=cluster))
    claim(tmp_path, origin)
    for later in (
        config(tmp_path, cluster=cluster),
        config(tmp_path, cluster=(*cluster, Member("n2", "n2:1"))),
        config(tmp_path),
        config(tmp_path, join=(nobody(),)),
    ):
        assert await find_initial_cluster(later) == origin


async def test_ignored_settings_are_logged(tmp_path: Path) -> None:
    origin = await find_initial_cluster(config(tmp_path, cluster=(Member("n9", "n9:1"),)))
    claim(tmp_path, origin)
    with structlog.testing.capture_logs() as lines:
        await find_initial_cluster(config(tmp_path, cluster=(Member("n9", "n9:2"),)))
        assert not lines
        await find_initial_cluster(config(tmp_path, join=(nobody(),)))
    assert [line["log_level"] for line in lines] == ["info"]


async def test_a_failed_attempt_leaves_no_identity(tmp_path: Path) -> None:
    await find_initial_cluster(
        config(tmp_path, cluster=(Member("n9", "n9:1"), Member("n1", "n1:1")))
    )
    assert [p.name for p in (await find_initial_cluster(config(tmp_path))).peers] == ["n9"]


async def test_the_data_folder_of_another_member_is_refused(tmp_path: Path) -> None:
    claim(tmp_path, await find_initial_cluster(config(tmp_path)))
    with pytest.raises(ConfigError, match="belongs to member 'n9', not 'n8'"):
        await find_initial_cluster(config(tmp_path, name="n8"))
    with pytest.raises(ConfigError, match="another cluster"):
        await find_initial_cluster(config(tmp_path, cluster_token="other"))


async def test_a_damaged_identity_is_reported(tmp_path: Path) -> None:
    claim(tmp_path, await find_initial_cluster(config(tmp_path)))
    (tmp_path / IDENTITY).write_bytes(b"{")
    with pytest.raises(DamageError, match=IDENTITY):
        await find_initial_cluster(config(tmp_path))


async def test_joining(stage: Stage, tmp_path: Path) -> None:
    deadline = asyncio.get_running_loop().time() + 5
    for node in stage.bus.nodes:
        node.cluster_key = 77
    stage.bus.addresses = {i + 1: endpoint for i, endpoint in enumerate(stage.endpoints)}

    await stage.bus.nodes[0].change_members(
        AddLearner(123, "n9", "n9:1"), force=False, deadline=deadline
    )
    settings = config(tmp_path, join=(nobody(), stage.endpoints[2]))
    origin = await find_initial_cluster(settings)
    assert (origin.joined, origin.cluster_key, origin.this.id) == (True, 77, 123)
    assert [(p.id, p.name, p.voter) for p in origin.peers] == [
        (1, "a", True), (2, "b", True), (3, "c", True), (123, "n9", False),
    ]  # fmt: skip
    claim(tmp_path, origin)
    # No member has to be asked again, whatever the token is.
    assert (
        await find_initial_cluster(config(tmp_path, join=(nobody(),), cluster_token="x")) == origin
    )


async def test_an_unknown_member_gets_the_command_that_adds_it(
    stage: Stage, tmp_path: Path
) -> None:
    with pytest.raises(ConfigError, match="coordctl member add n9 n9:1"):
        await join(config(tmp_path, join=(stage.endpoints[0],)))
    with pytest.raises(ConfigError, match="votes already"):
        await join(config(tmp_path, name="b", join=(stage.endpoints[0],)))


async def test_the_leader_decides_whether_a_member_ran_before(stage: Stage, tmp_path: Path) -> None:

    deadline = asyncio.get_running_loop().time() + 5
    await stage.bus.nodes[0].change_members(
        AddLearner(123, "n9", "n9:1"), force=False, deadline=deadline
    )
    stage.bus.addresses = {1: stage.endpoints[0], 123: "n9:2"}
    with pytest.raises(ConfigError, match="ran already"):
        await join(config(tmp_path, join=(stage.endpoints[1],)))


async def test_a_node_that_rejoins_does_not_ask_itself(tmp_path: Path) -> None:
    settings = config(tmp_path)
    host = settings.client_address.rpartition(":")[0]
    cluster = (Member(settings.name, settings.peer_address), Member("other", f"{host}:1"))
    with pytest.raises(ConfigError, match="name their client addresses in join"):
        await join(replace(settings, rejoin=True, cluster=cluster))


async def test_joining_times_out(stage: Stage, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no member of the cluster could answer"):
        await join(config(tmp_path, join=(nobody(),)))
    stage.bus.quorum = False
    timing = Timing(join_ms=100, request_timeout_ms_default=100)
    for node in stage.bus.nodes:
        node.timing = timing
    waiting = asyncio.create_task(
        join(config(tmp_path, join=tuple(stage.endpoints[:1]), timing=Timing(join_ms=30_000)))
    )
    await idle(0.2)
    assert not waiting.done()
    stage.bus.quorum = True
    with pytest.raises(ConfigError, match="coordctl member add"):
        await asyncio.wait_for(waiting, 10)


@pytest.mark.ci
async def test_a_node_does_not_join_one_of_two_clusters(stage: Stage, tmp_path: Path) -> None:
    async with Stage() as other:
        with pytest.raises(ConfigError, match=f"different clusters.*{other.endpoints[0]}"):
            await join(config(tmp_path, join=(*stage.endpoints, other.endpoints[0])))


def test_a_setting_that_lacks_voters_is_logged(tmp_path: Path) -> None:
    both = config(tmp_path, cluster=(Member("n1", "n1:1"), Member("n9", "n9:1")))
    members = first_members(both).peers
    with structlog.testing.capture_logs() as lines:
        for settings in (both, config(tmp_path, join=("n1:2",)), config(tmp_path)):
            warn_if_stale(settings, members)
    assert [line["cluster"] for line in lines] == ["n1=n1:1,n9=n9:1"]
