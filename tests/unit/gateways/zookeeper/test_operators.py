"""Tests ZooKeeper's four-letter commands, its dynamic configuration of members, and the gateway's settings."""

import re

import pytest

from coordinator.consensus.interface import AddLearner, Move, Promote, Remove
from coordinator.errors import ConfigError
from coordinator.gateways.zookeeper.membership import SERVER_ID_MAX
from coordinator.gateways.zookeeper.protocol import Error, Op
from coordinator.gateways.zookeeper.settings import ZooKeeperSettings
from coordinator.settings.core import Settings
from tests.unit.gateways.zookeeper.conftest import serving
from tests.zookeeper.messages import create, delete, fields, long, read, set_data

CONFIG = b"/zookeeper/config"


def reconfig(joining=None, leaving=None, members=None, version=-1):
    return Op.RECONFIG, fields(joining, leaving, members) + long(version)


async def test_words(members):
    talk = await members.connect()
    await talk.do(create(b"/a"), read(Op.EXISTS, b"/a", watch=True))
    assert (await members.word("ruok"), await members.word("isro")) == ("imok", "rw")
    assert f"Zxid: {talk.zxid:#x}\nMode: leader\n" in await members.word("srvr")
    assert "Mode: follower\n" in await members.word("stat", 1)
    figures = dict(line.split("\t") for line in (await members.word("mntr")).splitlines())
    assert figures["zk_synced_followers"] == figures["zk_watch_count"] == "1"
    assert figures["zk_znode_count"] == "5"
    assert f"recved=3,sent=3,sid={talk.session:#x},lop=EXIS" in await members.word("cons")
    assert await members.word("wchs") == "1 connections watching 1 paths\nTotal watches:1\n"
    assert "zookeeper.version=3.9" in await members.word("envi")
    assert f"clientPort={members.ports[0]}\n" in await members.word("conf")
    assert "not executed" in await members.word("kill")
    members.bus.elect(None)
    assert "not currently serving" in await members.word("srvr")


async def test_mntr_has_what_exporters_read(members):
    async def figures(member=0):
        lines = (await members.word("mntr", member)).splitlines()
        return dict(line.removeprefix("zk_").split("\t") for line in lines)

    talk = await members.connect()
    await talk.do(create(b"/a", flags=1), create(b"/b", flags=1), create(b"/c", flags=1))
    await talk.do(set_data(b"/a", bytes(1000)), delete(b"/b"))
    found = await figures()
    assert (found["ephemerals_count"], found["followers"], found["pending_syncs"]) == (
        "2",
        "1",
        "0",
    )
    assert 0 < int(found["open_file_descriptor_count"]) <= int(found["max_file_descriptor_count"])
    assert 0 < int(found["min_proposal_size"]) < 1000 < int(found["max_proposal_size"])
    for duration_s in 0.5, 3:
        members.bus.nodes[0].measures.journal_sync.observe(duration_s)
    await members.put(b"/zk/c")
    found = await figures()
    assert (found["fsync_threshold_exceed_count"], found["avg_fsynctime"]) == ("1", "1750.0")
    assert found["ephemerals_count"] == "1" and "followers" not in await figures(1)
    await talk.do((Op.CLOSE_SESSION, b""))
    assert (await figures())["ephemerals_count"] == "0"


async def test_server_ids_have_31_bits():
    long_id, same = (1 << 62) + 5, 1 + SERVER_ID_MAX
    async with serving(zookeeper_reconfig=True) as members:
        talk = await members.connect()
        await talk.do(
            *(reconfig(b"server.%d=h%d:1:2:observer" % (id, id)) for id in (long_id, same))
        )
        data = (await talk.ask(read(Op.GET_DATA, CONFIG))).data
        numbers = {host: int(id) for id, host in re.findall(rb"server\.(\d+)=(\w+)", data)}
        assert len(set(numbers.values())) == 4 and max(numbers.values()) < 1 << 31
        await talk.do(
            reconfig(b"server.%d=c:1:2:observer" % numbers[b"h%d" % long_id]),
            reconfig(leaving=b"%d" % numbers[b"h%d" % same]),
            reconfig(leaving=b"%d" % long_id),
        )
        changes = [change for _, change, _ in members.bus.changes[2:]]
        assert changes == [Move(long_id, "c:1"), Remove(same), Remove(long_id)]


async def test_reconfig_is_off_by_default(members):
    talk = await members.connect()
    assert (await talk.ask(reconfig(leaving=b"2"))).error == Error.RECONFIG_DISABLED


async def test_reconfig_makes_one_change_of_the_members():
    async with serving(zookeeper_reconfig=True) as members:
        talk, watcher = await members.connect(), await members.connect()
        data = (await watcher.ask(read(Op.GET_DATA, CONFIG, watch=True))).data
        *servers, version = data.split(b"\n")
        assert servers == [b"server.1=a:1:0:participant", b"server.2=b:1:0:participant"]
        version = int(version.removeprefix(b"version="), 16)
        for body in [
            reconfig(),
            reconfig(b"nonsense"),
            reconfig(leaving=b"a"),
            reconfig(leaving=b"1,2"),
            reconfig(b"server.3=c:1:2"),
            reconfig(b"server.3=c\nserver.4=d:1:2:observer"),
            reconfig(b"server.2=b:1:2:observer"),
        ]:
            assert (await talk.ask(body)).error == Error.BAD_ARGUMENTS, body
        reply = await talk.ask(reconfig(b"server.3=c:1:2:observer;2181", version=version))
        assert b"server.3=c:1:0:observer" in reply.data
        assert await watcher.read() == (3, CONFIG)
        assert (await talk.ask(reconfig(leaving=b"3", version=version))).error == Error.BAD_VERSION
        await talk.do(
            reconfig(b"server.3=d:1:2:observer"),
            reconfig(b"server.3=d:1:2"),
            reconfig(members=b",".join(servers)),
        )
        changes = [change for _, change, _ in members.bus.changes]
        assert changes == [AddLearner(3, "server3", "c:1"), Move(3, "d:1"), Promote(3), Remove(3)]


async def test_the_prefix_is_a_setting():
    async with serving(zookeeper_prefix="/legacy/znodes") as members:
        await (await members.connect()).do(create(b"/a", b"1"))
        assert members.bus.nodes[0].state.get(b"/legacy/znodes/a").value == b"1"


@pytest.mark.parametrize(
    "values", [{"zookeeper_prefix": "/zk/"}, {"zookeeper_session_timeout_ms_min": 50_000}]
)
def test_invalid_settings(values):
    with pytest.raises(ConfigError, match=next(iter(values))):
        ZooKeeperSettings(**values).check(Settings())
