"""Limits and errors that both gRPC servers share."""

from google.rpc import error_details_pb2, status_pb2

from coordinator.errors import RequestError, Status
from coordinator.net.grpc import common
from coordinator.settings.core import Limits


def test_sizes() -> None:
    assert common.receive_size_bytes_max(Limits()) == 3 * 1024 * 1024
    assert common.receive_size_bytes_max(Limits(request_size_bytes_max=1)) == 2 * 1024 * 1024
    # Each reply that a limit allows can be sent.
    assert common.send_size_bytes_max(Limits()) == 96 * 1024 * 1024
    small = Limits(etcd_reply_size_bytes_max=1, txn_reply_size_bytes_max=1_000)
    assert common.send_size_bytes_max(small) == 4_000


def test_details_of_an_error() -> None:
    error = RequestError(Status.ABORTED, "WHY", "so", {"a": "b"})
    status = status_pb2.Status.FromString(common.status_details(error))
    detail = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(detail)
    assert (status.code, status.message, detail.reason) == (10, "so", "WHY")
    assert (detail.domain, dict(detail.metadata)) == ("coordinator", {"a": "b"})


def test_errors_in_groups() -> None:
    error = RequestError(Status.ABORTED, "WHY", "so")
    inner = BaseExceptionGroup("", [error, ValueError()])
    assert common.only_request_error(BaseExceptionGroup("", [inner])) is error
    assert common.only_request_error(BaseExceptionGroup("", [ValueError(), error])) is None
