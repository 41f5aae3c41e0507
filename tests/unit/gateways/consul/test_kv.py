"""Keys, transactions and sessions, beyond what tests/consul compares with a real Consul."""

import asyncio
import base64

import pytest

from coordinator.gateways.consul import blocking, kv
from coordinator.gateways.consul.session_ids import session_in
from coordinator.state.commands import AddUser, Put, Write
from coordinator.state.consul.sessions import DELAYS
from coordinator.state.machine import StateMachine
from coordinator.state.model import Access
from tests.support.waiting import until
from tests.unit.gateways.consul.conftest import serving


async def session(consul, headers=None, **wanted):
    return (await consul.put("session/create", wanted, **headers or {})).json["ID"]


async def entry(consul, name):
    return (await consul.get(f"kv/{name}")).json[0]


def steps(*listed):
    return [
        {"KV": {"Verb": verb, "Key": key, "Value": base64.b64encode(verb.encode()).decode()}}
        for verb, key in listed
    ]


async def test_entries_are_ordinary_keys():
    async with serving(consul_prefix="/apps/") as consul:
        assert (await consul.put("kv/a%2Fb%20%FF?flags=18446744073709551615", b"\0v")).json is True
        stored = consul.node.state.get(b"/apps/a/b \xff")
        assert (stored.value, stored.flags) == (b"\0v", (1 << 64) - 1)
        await consul.propose(Write(Put(b"/apps/native", b"n")))
        await consul.propose(Write(Put(b"/other", b"o")))
        assert (await consul.get("kv/?keys&separator=/")).json == ["a/", "native"]
        assert (await consul.ask("DELETE", "kv/?recurse")).json is True
        assert consul.node.state.key_count == 1


async def test_a_put_is_one_entry_of_the_log_and_an_equal_one_no_change(consul):
    before = consul.node.consensus_status.applied_index
    await consul.put("kv/a", b"1")
    assert consul.node.consensus_status.applied_index == before + 1
    revision = consul.node.state.revision
    assert (await consul.put("kv/a", b"1")).json is True
    assert (await consul.put(f"kv/a?cas={revision - 1}", b"2")).json is False
    assert consul.node.state.revision == revision


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("PUT", "kv/a?flags=-1", 400),
        ("PUT", "kv/a?cas=18446744073709551616", 400),
        ("DELETE", "kv//?recurse", 400),
        ("PUT", "kv/a?acquire=%ff", 500),
    ],
)
async def test_bad_input(consul, method, path, status):
    assert (await consul.ask(method, path)).status == status
    assert consul.node.state.revision == 1


async def test_a_transaction_may_change_a_key_several_times(consul):
    await consul.put("kv/t/old", b"old")
    await consul.put("kv/t/again", b"old")
    listed = [("set", "t/gone"), ("delete-tree", "t/"), ("set", "t/again"), ("set", "t/new")]
    done = await consul.put("txn", steps(*listed, ("get-tree", "t/"), ("get-or-empty", "t/old")))
    found = [(each["KV"]["Key"], each["KV"]["Value"]) for each in done.json["Results"][3:]]
    assert found == [("t/again", "c2V0"), ("t/new", "c2V0"), ("t/old", None)]
    assert (await consul.get("kv/t/?keys")).json == ["t/again", "t/new"]


async def test_a_transaction_that_is_not_json_is_refused_in_the_words_of_consul(consul):
    refused = await consul.put("txn", b" ")
    assert (refused.status, refused.body) == (400, b"Failed to parse body: EOF")


async def test_a_failed_transaction_changes_nothing(consul):
    failed = await consul.put("txn", steps(("set", "a"), ("get", "b"), ("check-not-exists", "a")))
    assert failed.status == 409
    assert [error["OpIndex"] for error in failed.json["Errors"]] == [1, 2]
    assert consul.node.state.revision == 1


async def test_a_transaction_with_a_too_large_reply_changes_nothing(consul, monkeypatch):
    monkeypatch.setattr("coordinator.gateways.consul.txn.LIST_SIZE_BYTES_MAX", 1500)
    take = steps(("get-tree", "t/"), ("delete-tree", "t/"))
    for key in "ab":
        await consul.put(f"kv/t/{key}", b"x" * 1000)
    assert (await consul.put("txn", take)).status == 413
    await consul.ask("DELETE", "kv/t/a")
    assert len((await consul.put("txn", take)).json["Results"]) == 1


async def test_a_mirror_that_may_only_write_passes_on_flag_on():
    flag = {"variants": {"on": True, "off": False}}
    async with serving(consul_prefix="/flags/") as consul:
        await consul.put("kv/a", flag | {"targeting": {"if": ["switched off", "off"]}})
        mirror = await consul.user("mirror", b"/flags/", access=Access.WRITE)
        off = consul.node.state.get(b"/flags/a")
        for request in ("kv/a", flag), ("txn", steps(("set", "a"))):
            await consul.put("kv/a", off.value, **mirror)
            assert (await consul.put(*request, **mirror)).status == 200
            assert b"switched off" not in consul.node.state.get(b"/flags/a").value


async def test_a_delete_with_an_old_index_changes_nothing(consul):
    await consul.put("kv/a", b"1")
    index = (await entry(consul, "a"))["ModifyIndex"]
    assert (await consul.ask("DELETE", f"kv/a?cas={index - 1}")).json is False
    assert (await consul.ask("DELETE", f"kv/a?cas={index}")).json is True
    assert (await consul.get("kv/a")).status == 404


async def test_an_ended_session_gets_no_lock(consul):
    ended = await session(consul)
    await consul.put(f"session/destroy/{ended}")
    assert "invalid session" in (await consul.put(f"kv/lock?acquire={ended}")).text
    assert (await consul.get("kv/lock")).status == 404


async def test_one_session_holds_a_lock(consul):
    first, second = await session(consul), await session(consul)
    assert (await consul.put(f"kv/lock?acquire={first}")).json is True
    assert (await consul.put(f"kv/lock?acquire={second}")).json is False
    assert (await consul.put(f"kv/lock?release={second}")).json is False
    assert (await consul.put(f"kv/lock?release={first}")).json is True
    assert (await consul.put(f"kv/lock?acquire={second}")).json is True
    found = await entry(consul, "lock")
    assert (found["Session"], found["LockIndex"]) == (second, 2)


@pytest.mark.parametrize("behavior", ["release", "delete"])
async def test_the_end_of_a_session_delays_its_locks(consul, behavior):
    first = await session(consul, Behavior=behavior, LockDelay="60s")
    await consul.put(f"kv/lock?acquire={first}&flags=7", b"first")
    await consul.put(f"session/destroy/{first}")
    if behavior == "release":
        left = await entry(consul, "lock")
        assert (left.get("Session"), left["Flags"], left["LockIndex"]) == (None, 7, 1)
    else:
        assert (await consul.get("kv/lock")).status == 404
    assert (await consul.get("session/list")).json == []
    assert (await consul.put(f"kv/lock?acquire={await session(consul)}")).json is False

    state, restored = consul.node.state, StateMachine()
    restored.restore(StateMachine.prepare(state.capture().encode()))
    assert restored.digest() == state.digest()


@pytest.mark.ci
async def test_expiry_releases_and_the_delay_leaves_nothing_behind():
    async with serving(consul_session_ttl_ms_min=100) as consul:
        first, second = await session(consul, TTL="1s", LockDelay="50ms"), await session(consul)
        state = consul.node.state
        assert state.session(session_in(first)).ttl_ms == 2000
        await consul.put(f"kv/lock?acquire={first}")
        await until(lambda: state.session_count == 1)
        assert state.get(DELAYS + b"/consul/lock") is None
        assert (await consul.put(f"session/renew/{first}")).status == 404
        assert (await consul.put(f"kv/lock?acquire={second}")).json is True


async def test_rights(consul):
    await consul.put("kv/ann/a", b"1")
    await consul.put("kv/bob/secret", b"2")
    ann, bob = await consul.user("ann", b"/consul/ann/"), await consul.user("bob", b"/consul/bob/")
    reader = await consul.user("reader", b"/consul/", access=Access.READ)
    assert (await consul.get("kv/?keys", **ann)).json == ["ann/a"]
    assert [each["Key"] for each in (await consul.get("kv/?recurse", **ann)).json] == ["ann/a"]
    own = await session(consul, ann)
    assert (await consul.put(f"kv/ann/lock?acquire={own}", **ann)).json is True
    refused = [
        consul.get("kv/?keys"),
        consul.get("session/list"),
        consul.put("session/create"),
        consul.get("kv/bob/secret", **ann),
        consul.put("kv/ann/a", b"3", **reader),
        consul.ask("DELETE", "kv/?recurse", **ann),
        consul.put("txn", steps(("get", "bob/secret")), **ann),
        consul.put("txn", steps(("set", "ann/b"), ("check-index", "bob/secret")), **ann),
        consul.put(f"kv/bob/lock?acquire={own}", **bob),
        consul.put(f"session/destroy/{own}", **bob),
        consul.put(f"session/renew/{own}", **bob),
    ]
    assert {(r.status, r.text) for r in await asyncio.gather(*refused)} == {
        (403, "Permission denied")
    }
    assert (await consul.get("session/list", **bob)).json == []
    assert [each["ID"] for each in (await consul.get("session/list", **ann)).json] == [own]
    assert (await consul.get(f"session/info/{own}", **reader)).json[0]["Node"] == "ip-127-0-0-1"
    assert (await consul.put(f"session/destroy/{own}", **ann)).json is True


async def test_long_lists(consul, monkeypatch):
    for number in range(5):
        await consul.put(f"kv/many/{number}", b"x" * 200_000)
    assert len((await consul.get("kv/many?recurse")).json) == 5
    monkeypatch.setattr(kv, "LIST_LENGTH_MAX", 4)
    assert (await consul.get("kv/many?recurse")).status == 413
    assert (await consul.get("kv/?keys&separator=/")).json == ["many/"]


async def test_the_top_level_is_listed_without_reading_the_keys_below(consul, monkeypatch):
    await consul.put("txn", steps(*(("set", f"deep/{number}") for number in range(50))))
    await consul.put("kv/top", b"")
    index = (await entry(consul, "top"))["ModifyIndex"]
    monkeypatch.setattr("coordinator.state.keyspace.Keyspace.scan", None)
    listed = await consul.get("kv/?keys&separator=/")
    monkeypatch.undo()
    assert (listed.json, listed.headers["X-Consul-Index"]) == (["deep/", "top"], str(index))


async def test_nothing_new_enters_the_log_during_an_upgrade(monkeypatch):
    monkeypatch.setattr("coordinator.node.upkeep.state_version.VERSION", 2)
    async with serving(version=2) as consul:
        for method, path in (("PUT", "kv/a"), ("DELETE", "kv/a"), ("PUT", "session/create")):
            refused = await consul.ask(method, path)
            assert refused.status == 500
            assert "when all members run a release that knows it" in refused.text
        assert (await consul.get("kv/a")).status == 404


async def test_very_long_lists_are_sent_while_they_are_encoded(consul, monkeypatch):
    for number in range(3):
        await consul.put(f"kv/many/{number}", b"x" * 200_000)
    requests = [
        ("GET", "kv/many?recurse&index=1"),
        ("GET", "kv/many?recurse&pretty"),
        ("PUT", "txn", steps(("get-tree", "many"))),
    ]
    whole = [(await consul.ask(*request)).json for request in requests]
    await consul.change(AddUser("ann"))  # This invalidates the cached answer.
    monkeypatch.setattr(blocking, "WHOLE_SIZE_BYTES_MAX", 500_000)
    for request, expected in zip(requests * 2, whole * 2, strict=True):
        reply = await consul.ask(*request)
        assert (reply.headers.get("Transfer-Encoding"), reply.json) == ("chunked", expected)
