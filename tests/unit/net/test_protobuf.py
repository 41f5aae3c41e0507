"""Messages that are assembled from pre-encoded parts equal the messages that the protobuf library encodes."""

from google.protobuf.wrappers_pb2 import UInt64Value
from hypothesis import given
from hypothesis import strategies as st

from coordinator.gateways.etcd.pb import mvcc_pb2
from coordinator.gateways.etcd.pb import watch_pb2 as pb
from coordinator.net.protobuf import (
    EncodedMessage,
    PartlyEncoded,
    field,
    packed_field,
    varint,
    varint_field,
)
from coordinator_client.pb import kv_pb2, pipeline_pb2, session_pb2

NUMBERS = st.integers(0, 2**64 - 1) | st.sampled_from([0, 1, 127, 128, 2**14 - 1, 2**14, 2**64 - 1])


@given(NUMBERS, st.binary(max_size=300))
def test_encoded_parts_form_a_valid_message(number: int, key: bytes) -> None:
    put = kv_pb2.PutResponse(key=key)
    encoded = varint_field(1, number) + field(4, put.SerializeToString())
    read = pipeline_pb2.PipelineResponse.FromString(field(1, encoded) + field(1, encoded))
    expected = pipeline_pb2.PipelineResult(id=number, put=put)
    assert list(read.results) == [expected, expected]


def test_varints_agree_with_protobuf_where_their_length_changes():
    for bits in range(1, 64):
        for number in (2**bits - 1, 2**bits, 2**bits + 1):
            assert varint_field(1, number) == UInt64Value(value=number).SerializeToString()


def test_numbers_are_encoded_as_varints() -> None:
    assert varint(0) == b"\x00" and varint(127) == b"\x7f" and varint(128) == b"\x80\x01"
    assert varint(300) == b"\xac\x02" and len(varint(2**64 - 1)) == 10


@given(st.lists(st.integers(0, 2**63 - 1)))
def test_numbers_are_packed(numbers: list[int]) -> None:
    request = session_pb2.SessionKeepAliveRequest.FromString(packed_field(1, numbers))
    assert list(request.ids) == numbers


def test_a_partly_encoded_message_can_be_parsed() -> None:
    head = pb.WatchResponse(header=mvcc_pb2.ResponseHeader(revision=7), watch_id=3)
    events = [mvcc_pb2.Event(kv=mvcc_pb2.KeyValue(key=key)) for key in (b"a", b"b")]
    parts = [pb.WatchEvents(events=[event]).SerializeToString() for event in events]
    pieced = PartlyEncoded(head, parts)
    message = pb.WatchResponse.FromString(pieced.SerializeToString())
    assert message == pb.WatchResponse(header=head.header, watch_id=3, events=events)
    assert pieced.ByteSize() == len(pieced.SerializeToString())
    assert b"".join(pieced.parts()) == pieced.SerializeToString()
    assert pieced.parts()[1:] == tuple(parts)


def test_an_encoded_message_is_not_copied() -> None:
    content = b"x" * 1000
    encoded = EncodedMessage(content)
    assert encoded.SerializeToString() is content and encoded.ByteSize() == 1000
