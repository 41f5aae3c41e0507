"""Decodes the reply to the gRPC call `Examine`, which reports the state of the cluster."""

import msgspec
from google.protobuf.json_format import MessageToDict

from coordinator_client.pb import cluster_pb2
from coordinator_common.diagnosis.facts import Examination


def examination_in(reply: cluster_pb2.ExamineResponse) -> Examination:
    """Converts the reply to an `Examination`. Raises msgspec.ValidationError."""
    fields = MessageToDict(reply, preserving_proto_field_name=True)
    # The conversion is not strict, because `MessageToDict` gives 64-bit integers as text.
    return msgspec.convert(fields, Examination, strict=False)
