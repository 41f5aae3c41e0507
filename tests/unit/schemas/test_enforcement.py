"""A schema applies to every write, even if documents and schemas change at the same time."""

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

from coordinator.errors import RequestError
from coordinator.schemas import prover as module
from coordinator.schemas.prover import Prover
from coordinator.state.accounts import Rights
from coordinator.state.commands import (
    Compare,
    DeleteRange,
    Op,
    Operator,
    Put,
    RequestId,
    Selector,
    SessionOpen,
    Target,
    Txn,
    Write,
)
from coordinator.state.model import Access, Permission
from coordinator.state.results import Outcome
from coordinator.state.schemas import NEXT, Get, schema_key
from coordinator.work.workers import Workers
from coordinator_common.configuration.rollouts import NextVersion
from tests.support.bus import Bus

KEY = b"/config/orders/default.yaml"
SCHEMA = schema_key(KEY)


def port_below(limit: int) -> bytes:
    return json.dumps({"properties": {"port": {"type": "integer", "maximum": limit}}}).encode()


class Counting(Prover):
    """Counts checks, and can do something after each."""

    def __init__(self, workers: Workers) -> None:
        super().__init__(workers)
        self.calls = 0
        self.after: Any = None

    async def prove(self, write: Write, get: Get, rights: Rights) -> Write:
        self.calls += 1
        try:
            return await super().prove(write, get, rights)
        finally:
            after, self.after = self.after, None
            if after is not None:
                await after()


@pytest.fixture
async def prover() -> AsyncIterator[Counting]:
    workers = Workers()
    yield Counting(workers)
    workers.close()


@pytest.fixture
async def bus(prover: Counting) -> AsyncIterator[Bus]:
    async with Bus(prove=prover.prove) as bus:
        yield bus
        assert len({node.state.digest() for node in bus.nodes}) == 1


async def write(bus: Bus, op: Op, request: RequestId | None = None, node: int = 1) -> Outcome:
    assert not isinstance(op, type(None))
    deadline = asyncio.get_running_loop().time() + 30
    return await bus.nodes[node].propose(Write(op, request), deadline)  # type: ignore[arg-type]  # no range


async def refused(bus: Bus, op: Op) -> str:
    with pytest.raises(RequestError) as caught:
        await write(bus, op)
    assert caught.value.reason == "SCHEMA_VIOLATION"
    return caught.value.message


@pytest.mark.ci
async def test_documents_must_fit(bus: Bus, prover: Counting) -> None:
    await write(bus, Put(KEY, b"port: 1"))
    assert prover.calls == 0
    await write(bus, Put(SCHEMA, port_below(10)))
    message = await refused(bus, Put(KEY, b"port: 20"))
    assert message.startswith("/config/orders/default.yaml does not fit its schema: port: ")
    await write(bus, Put(KEY, b"port: 2"))
    await refused(bus, Txn((), (Put(b"/other", b""), Put(KEY, b"port: x"))))
    assert bus.nodes[0].state.get(b"/other") is None
    exists = Compare(Selector(KEY), Operator.EQUAL, Target.EXISTS, 1)
    await refused(bus, Txn((exists,), (Put(KEY, b"port: 20"),)))
    # A branch that is not executed causes no error.
    missing = Compare(Selector(KEY), Operator.EQUAL, Target.EXISTS, 0)
    await write(bus, Txn((missing,), (Put(KEY, b"port: x"),), (Put(KEY, b"port: 3"),)))
    kv = bus.nodes[0].state.get(KEY)
    assert kv is not None and kv.value == b"port: 3"
    calls = prover.calls
    await write(bus, Put(b"/config/orders/prod.yaml", b"port: 20"))
    await write(bus, Put(KEY, b"", keep_value=True))
    await write(bus, DeleteRange(Selector(KEY)))
    assert prover.calls == calls


@pytest.mark.ci
async def test_a_rehearsal_checks_documents_and_writes_nothing(bus: Bus) -> None:
    node, unfit = bus.nodes[1], Put(KEY, b"port: 20")
    await write(bus, Txn((), (Put(KEY, b"port: 1"), Put(SCHEMA, port_below(10)))))
    revision = node.state.revision
    with pytest.raises(RequestError, match="does not fit"):
        await node.rehearse(Write(unfit))
    for op in Put(SCHEMA, port_below(30)), DeleteRange(Selector(SCHEMA)):
        await node.rehearse(Write(Txn((), (unfit, op))))
    assert node.state.revision == revision


@pytest.mark.ci
async def test_next_versions_must_fit_too(bus: Bus) -> None:
    await write(bus, Put(SCHEMA, port_below(10)))
    key = KEY + NEXT
    assert "port: " in await refused(bus, Put(key, NextVersion("port: 20").encode()))
    assert "no next version" in await refused(bus, Put(key, b"port: 2"))
    await write(bus, Put(key, NextVersion("port: 2").encode()))
    assert "port: " in await refused(bus, Put(SCHEMA, port_below(1)))


@pytest.mark.ci
async def test_schemas_must_fit_documents(bus: Bus) -> None:
    await write(bus, Put(KEY, b"port: 20"))
    assert "port: the value is greater" in await refused(bus, Put(SCHEMA, port_below(10)))
    assert "schema is invalid" in await refused(bus, Put(SCHEMA, b"{"))
    # Both changes in one transaction are valid.
    await write(bus, Txn((), (Put(SCHEMA, port_below(10)), Put(KEY, b"port: 5"))))
    await refused(bus, Txn((), (Put(SCHEMA, port_below(3)), Put(KEY, b"port: 5"))))


@pytest.mark.ci
async def test_a_schema_that_changes_during_the_check_counts(bus: Bus, prover: Counting) -> None:
    await write(bus, Put(SCHEMA, port_below(10)))

    async def lower() -> None:
        await write(bus, Put(SCHEMA, port_below(3)), node=0)

    prover.after = lower
    await refused(bus, Put(KEY, b"port: 5"))

    async def raise_again() -> None:
        await write(bus, Put(SCHEMA, port_below(100)), node=0)

    prover.after = raise_again
    await write(bus, Put(KEY, b"port: 2"))


@pytest.mark.ci
async def test_numbered_writes_keep_their_numbers(bus: Bus) -> None:
    deadline = asyncio.get_running_loop().time() + 30
    await bus.nodes[0].propose(SessionOpen(7, 60_000), deadline)
    await write(bus, Put(SCHEMA, port_below(10)))
    first = await write(bus, Put(KEY, b"port: 1"), RequestId(7, 1))
    assert await write(bus, Put(KEY, b"port: 1"), RequestId(7, 1)) != first
    kv = bus.nodes[0].state.get(KEY)
    assert kv is not None and kv.version == 1


@pytest.mark.ci
async def test_a_check_that_takes_forever_is_ended(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    await write(bus, Put(SCHEMA, b"{}"))
    monkeypatch.setattr(module, "CHECK_S", 0.3)
    twice = {
        f"a{i}": {"allOf": [{"$ref": f"#/$defs/a{i - 1}"}, {"$ref": f"#/$defs/a{i - 1}"}]}
        for i in range(1, 60)
    }
    schema = {"$defs": {"a0": {"type": "object"}, **twice}, "$ref": "#/$defs/a59"}
    await write(bus, Put(KEY, b"a: 1"))
    assert "took more than" in await refused(bus, Put(SCHEMA, json.dumps(schema).encode()))
    monkeypatch.undo()
    await write(bus, Put(KEY, b"a: 2"))


async def test_older_members_would_not_enforce_schemas(prover: Counting) -> None:
    async with Bus(version=1, prove=prover.prove) as bus:
        with pytest.raises(RequestError, match="all members"):
            await write(bus, Put(SCHEMA, b"{}"))
        await write(bus, Put(KEY, b"a: 1"))


@pytest.mark.ci
async def test_errors_reveal_nothing_that_the_author_may_not_read(
    bus: Bus, prover: Counting
) -> None:
    async def error(op: Any, *readable: bytes) -> RequestError:
        rights = Rights(Permission(key, key + b"\xff", Access.READ) for key in readable)
        get = bus.nodes[1].state.get
        with pytest.raises(RequestError) as caught:
            await prover.prove(await prover.prove(Write(op), get, rights), get, rights)
        return caught.value

    await write(bus, Put(KEY, b"port: 20"))
    # Accepting a schema would reveal as much about the document as refusing it.
    for limit in (10, 30):
        assert (await error(Put(SCHEMA, port_below(limit)), SCHEMA)).reason == "PERMISSION_DENIED"
    assert "port: " in (await error(Put(SCHEMA, port_below(10)), KEY)).message
    await write(bus, Put(SCHEMA, port_below(77)))
    assert "77" in (await error(Put(KEY, b"port: 99"), SCHEMA)).message
    hidden = await error(Put(KEY, b"port: 99"), KEY)
    assert hidden.reason == "SCHEMA_VIOLATION"
    assert "77" not in hidden.message and "port" not in hidden.message
