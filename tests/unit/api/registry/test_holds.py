"""Tests the gRPC method Hold, which keeps an instance registered as long as the call is open."""

import grpc
import pytest

from coordinator.catalog.encoding import definition_key
from coordinator.state.model import Cause
from coordinator_client.pb import registry_pb2, registry_pb2_grpc
from tests.support.waiting import until
from tests.unit.api.conftest import Api

INSTANCE = {"service": "pay", "id": "a", "address": "10.0.0.1", "port": 80}
KEY = definition_key("pay", "a")
Response = registry_pb2.HoldResponse


def hold(api: Api, **fields):
    request = registry_pb2.HoldRequest(**{"instance": INSTANCE, **fields})
    return registry_pb2_grpc.RegistryStub(api.channel).Hold(request)


@pytest.mark.ci
async def test_a_call_reports_changes_and_its_end_removes_the_instance(api: Api) -> None:
    old = hold(api, run="old")
    first = await old.read()
    assert (first.listing, first.state) == (Response.REGISTERED, registry_pb2.STATE_PASSING)
    assert (first.ttl_ms, first.ping_ms) == (10_000, 2_000)
    drain = registry_pb2.SetStateRequest(
        service="pay", id="a", state="STATE_DRAINING", note="soon", session=first.session
    )
    await registry_pb2_grpc.RegistryStub(api.channel).SetState(drain)
    while (told := await old.read()) == first:
        pass
    assert (told.state, told.note) == (registry_pb2.STATE_DRAINING, "soon")
    new = hold(api, run="new", ttl_ms=2_000)
    assert await new.read() == await new.read()
    while (told := await old.read()).listing == Response.REGISTERED:
        pass
    assert (told.listing, told.state) == (Response.REPLACED, registry_pb2.STATE_UNSPECIFIED)
    old.cancel()
    new.cancel()
    await until(lambda: api.node.state.get(KEY) is None)
    assert api.node.state.versions_of(KEY)[-1][1] is Cause.CONNECTION_LOST


@pytest.mark.parametrize(
    "fields",
    [
        {"instance": {}},
        {"ttl_ms": -1},
        {"disconnect_grace_ms": 10_001},
        {"instance": INSTANCE | {"port": 70_000}},
    ],
)
async def test_an_invalid_request_leaves_nothing(api: Api, fields) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        await hold(api, **fields).read()
    assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert api.node.state.session_count == 0
