"""Restoring a snapshot into a running cluster."""

import asyncio
import gzip
import random

import pytest

from coordinator.catalog.writing import writes
from coordinator.consensus.disk import LocalDisk
from coordinator.consensus.interface import Peer
from coordinator.consensus.member_set import member_set_of
from coordinator.consensus.snapshots import Description, SnapshotStore
from coordinator.errors import RequestError, Status
from coordinator.gateways.consul import restores
from coordinator.state.commands import DeleteUser, Put, Range, Write
from coordinator.state.model import SYSTEM
from coordinator.state.view import with_prefix
from tests.unit.agent.conftest import Agent, statuses
from tests.unit.gateways.consul.conftest import serving

pytestmark = pytest.mark.ci


@pytest.fixture
def save(tmp_path):
    """Returns the archive of a member's present state."""

    async def save(consul, **headers):
        about = Description(1, 1, member_set_of((Peer(1, "a", "127.0.0.1:1"),)))
        file = SnapshotStore(LocalDisk(tmp_path)).write(about, consul.node.state.capture().encode())
        consul.bus.members[0].snapshot_content = (tmp_path / file.name).read_bytes()
        return (await consul.get("snapshot", **headers)).body

    return save


def keys_of(consul):
    found = consul.node.state.range(Range(with_prefix(b"/consul/"))).kvs
    return {kv.key[len("/consul/") :].decode(): (kv.value, kv.flags) for kv in found}


async def register(consul, node, service, status="passing", **headers):
    check = {"CheckID": "c", "Name": "c", "ServiceID": service, "Status": status}
    wanted = {"Node": node, "Address": "10.0.0.1", "Service": {"Service": service}, "Check": check}
    assert (await consul.put("catalog/register", wanted, **headers)).status == 200


async def test_keys_and_queries_return_and_nothing_else(consul, save, tmp_path):
    for number in range(300):
        await consul.propose(Write(Put(b"/consul/k%03d" % number, b"old")))
    # The archive is larger than any other request may be.
    for number in range(2):
        await consul.put(f"kv/large{number}?flags=7", random.randbytes(400_000))
    query = (await consul.ask("POST", "query", {"Name": "q", "Service": {"Service": "a"}})).json
    before, archive = keys_of(consul), await save(consul)
    for number in range(200):
        await consul.propose(Write(Put(b"/consul/k100/%d" % number, b"new")))
    for name in "a", "k128", "z", "large0":
        await consul.put(f"kv/{name}", b"new")
    await consul.ask("DELETE", "kv/k2?recurse")
    await consul.ask("DELETE", f"query/{query['ID']}")
    await consul.propose(Write(Put(b"/other", b"new")))
    untouched, index = await consul.get("kv/k000"), (await consul.get("kv/k128")).index
    waiting = asyncio.create_task(consul.get(f"kv/k128?raw&index={index}"))
    async with Agent(tmp_path / "agent", consul.port).running() as agent:
        assert (await agent.put("snapshot", archive)).status == 200
    assert keys_of(consul) == before
    assert (await waiting).body == b"old" and (await waiting).index > index
    assert (await consul.get("kv/k000")).json == untouched.json
    assert (await consul.get(f"query/{query['ID']}")).status == 200
    assert consul.node.state.get(b"/other").value == b"new"


async def test_locks_stay_with_their_present_holders(consul, save):
    async def lock(name, behavior="release"):
        wanted = {"Behavior": behavior, "LockDelay": "0s"}
        session = (await consul.put("session/create", wanted)).json["ID"]
        assert (await consul.put(f"kv/{name}?acquire={session}", session.encode())).json
        return session

    await consul.put("kv/taken", b"free")
    released, deleted = await lock("released"), await lock("deleted", "delete")
    archive = await save(consul)
    for session in released, deleted:
        await consul.put(f"session/destroy/{session}")
    await consul.put("kv/released", b"later")
    holders = {name: await lock(name) for name in ("new", "taken")}
    assert (await consul.put("snapshot", archive)).status == 200
    found = {each["Key"]: each.get("Session") for each in (await consul.get("kv/?recurse")).json}
    assert found == holders | {"released": None}
    assert keys_of(consul)["released"][0] == released.encode()


async def test_external_nodes_return_and_programs_keep_their_registrations(consul, save, tmp_path):
    for node in "changed", "removed", "db1":
        await register(consul, node, "db")
    await consul.put("agent/service/register", {"Name": "stopped"})
    archive = await save(consul)
    await register(consul, "changed", "db", "critical")
    await register(consul, "changed", "cache")
    await register(consul, "added", "db")
    await consul.put("catalog/deregister", {"Node": "removed"})
    await consul.put("agent/service/deregister/stopped")
    await consul.put("agent/service/register", {"Name": "started"})
    async with Agent(tmp_path / "agent", consul.port, ttl_s=60).running():
        assert (await consul.put("snapshot", archive)).status == 200
        assert (await statuses(consul))["serfHealth"] == "passing"
    assert [*(await consul.get("catalog/services")).json] == ["consul", "db", "started"]
    assert (await consul.get("catalog/node/added")).json is None
    for node in "changed", "removed":
        assert await statuses(consul, node) == {"c": "passing"}
    revision = consul.node.state.revision
    assert (await consul.put("snapshot", archive)).status == 200
    assert consul.node.state.revision == revision


async def test_a_node_that_became_external_keeps_its_older_services(consul, save):
    await consul.put("agent/service/register", {"Name": "older"})
    archive = await save(consul)
    await register(consul, "ip-127-0-0-1", "later")
    assert (await consul.put("snapshot", archive)).status == 200
    assert [*(await consul.get("catalog/services")).json] == ["consul", "older"]


async def test_entries_of_the_catalog_keep_their_authors(consul, save):
    root = await consul.user("root")
    for name in "ann", "bob":
        await register(consul, name, "db", **await consul.user(name, b"/services/"))
    guest = await consul.user("eve", b"/services/db/", b"/services/consul-nodes/")
    await register(consul, "eve", "db", **guest)
    archive = await save(consul, **root)
    for name in "ann", "bob", "eve":
        await consul.put("catalog/deregister", {"Node": name}, **root)
    await consul.change(DeleteUser("bob"), DeleteUser("eve"))
    found = await consul.put("snapshot", archive, **root)
    assert found.status == 500 and "except for 1 entries" in found.text
    kvs = consul.node.state.range(Range(with_prefix(b"/services/"))).kvs
    records = {kv.key[-3:]: kv.stamp.author for kv in kvs if b"nodes/instances/" in kv.key}
    assert records == {b"ann": "ann", b"bob": "root"}
    services = [kv.stamp.author for kv in kvs if b"db/instances/" in kv.key]
    assert sorted(services) == [SYSTEM, SYSTEM, "ann"]
    assert consul.node.state.accounts.user("bob") is None


async def test_an_instance_stays_while_it_loses_its_author(consul, save, monkeypatch):
    root = await consul.user("root")
    await register(consul, "ann", "db", **await consul.user("ann", b"/services/"))
    archive = await save(consul, **root)
    await consul.change(DeleteUser("ann"))
    state, apply, seen = consul.node.state, consul.node.state.apply, []
    (saved,) = state.range(Range(with_prefix(b"/services/db/instances/"))).kvs
    await consul.propose(Write(Put(saved.key, saved.value + b" "), author="root"))

    def apply_and_look(entry):
        applied = apply(entry)
        seen.append(state.get(saved.key))
        return applied

    monkeypatch.setattr(state, "apply", apply_and_look)
    assert (await consul.put("snapshot", archive, **root)).status == 200
    assert None not in seen and (seen[-1].value, seen[-1].version) == (saved.value, 1)


async def test_a_failed_restore_says_so_and_can_be_repeated(consul, save, monkeypatch):
    async def fail(*_):
        raise RequestError(Status.UNAVAILABLE, "NO_LEADER", "no leader", {"applied": "no"})

    archive = await save(consul)
    await consul.put("kv/a", b"1")
    with monkeypatch.context() as patch:
        patch.setattr(writes, "run", fail)
        assert "only partly restored" in (await consul.put("snapshot", archive)).text
    assert (await consul.put("snapshot", archive)).status == 200
    assert not keys_of(consul)


async def test_bad_archives_change_nothing(consul, save, monkeypatch):
    archive = await save(consul)
    consul.bus.members[0].snapshot_content = b"no snapshot"
    tar, wrong = gzip.decompress(archive), (await consul.get("snapshot")).body
    await consul.put("kv/a", b"1")
    for body, said in (
        (b"", "no complete archive"),
        (b"text", "no complete archive"),
        (archive[: len(archive) // 2], "no complete archive"),
        (gzip.compress(tar.replace(b"CRDSNAP", b"CRDSNAQ")), "checksum of state.bin"),
        (gzip.compress(tar.replace(b'"Version":1000', b'"Version":   1')), "import-consul"),
        (wrong, "state.bin is damaged"),
    ):
        found = await consul.put("snapshot", body)
        assert found.status == 400 and said in found.text
    monkeypatch.setattr(restores, "ARCHIVE_SIZE_BYTES_MAX", len(archive) - 1)
    assert (await consul.put("snapshot", archive)).status == 413
    assert keys_of(consul) == {"a": (b"1", 0)}


@pytest.mark.parametrize(("prefix", "status"), [("/other/", 400), ("/", 501)])
async def test_another_prefix_is_not_emptied(consul, save, prefix, status):
    archive = await save(consul)
    async with serving(consul_prefix=prefix) as other:
        assert (await other.put("snapshot", archive)).status == status
