"""Short forms of the API's requests."""

from typing import Any

import grpc
import pytest

from coordinator_client.pb import common_pb2, kv_pb2
from coordinator_client.pb import session_pb2 as pb
from tests.unit.api.conftest import Api, error_of


def key(name: str) -> common_pb2.Selector:
    return common_pb2.Selector(key=name.encode())


def prefix(name: str) -> common_pb2.Selector:
    return common_pb2.Selector(key=name.encode(), prefix=True)


async def put(api: Api, name: str, value: str = "v", **more: object) -> kv_pb2.PutResponse:
    request = kv_pb2.PutRequest(key=name.encode(), value=value.encode(), **more)  # type: ignore[arg-type]  # fields of the message
    response = await api.call("KV/Put", request, kv_pb2.PutResponse)
    assert isinstance(response, kv_pb2.PutResponse)
    return response


async def range_(api: Api, **fields: object) -> kv_pb2.RangeResponse:
    request = kv_pb2.RangeRequest(**fields)  # type: ignore[arg-type]  # fields of the message
    response = await api.call("KV/Range", request, kv_pb2.RangeResponse)
    assert isinstance(response, kv_pb2.RangeResponse)
    return response


async def txn(api: Api, request: kv_pb2.TxnRequest) -> kv_pb2.TxnResponse:
    response = await api.call("KV/Txn", request, kv_pb2.TxnResponse)
    assert isinstance(response, kv_pb2.TxnResponse)
    return response


def put_op(name: str, value: str = "v") -> kv_pb2.RequestOp:
    return kv_pb2.RequestOp(put=kv_pb2.PutRequest(key=name.encode(), value=value.encode()))


async def refused(coroutine: object) -> tuple[grpc.StatusCode, str, dict[str, str]]:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await coroutine  # type: ignore[misc]  # a coroutine of any type
    return error_of(caught.value)


async def opened(api: Api, **fields: Any) -> pb.SessionOpenResponse:
    fields.setdefault("ttl_ms", 10_000)
    request = pb.SessionOpenRequest(**fields)
    response = await api.call("Session/Open", request, pb.SessionOpenResponse)
    assert isinstance(response, pb.SessionOpenResponse)
    return response


async def closed(api: Api, session_id: int) -> pb.SessionCloseResponse:
    request = pb.SessionCloseRequest(id=session_id)
    response = await api.call("Session/Close", request, pb.SessionCloseResponse)
    assert isinstance(response, pb.SessionCloseResponse)
    return response


async def got(api: Api, session_id: int) -> pb.SessionGetResponse:
    request = pb.SessionGetRequest(id=session_id)
    response = await api.call("Session/Get", request, pb.SessionGetResponse)
    assert isinstance(response, pb.SessionGetResponse)
    return response
