"""The reflection service, with both of its names; `test_both_hosts.py` compares its responses with grpcio's."""

from google.protobuf import descriptor_pb2
from grpc_reflection.v1alpha import reflection_pb2 as pb

from coordinator.net.grpc import reflection
from coordinator.net.grpc.reflection import Reflection


def test_both_names_of_the_service_work() -> None:
    old, new = Reflection(["coordinator.v1.KV"]).services()
    assert old.methods == new.methods
    assert (old.name, new.name) == (reflection.NAME, reflection.NAME_V1)


def test_files_are_returned_with_their_dependencies() -> None:
    asked = pb.ServerReflectionRequest(file_containing_symbol="coordinator.v1.KV")
    answer = Reflection([]).answer(asked)
    files = [
        descriptor_pb2.FileDescriptorProto.FromString(each)
        for each in answer.file_descriptor_response.file_descriptor_proto
    ]
    names = {file.name for file in files}
    assert len(names) == len(files) > 1
    assert all(set(file.dependency) <= names for file in files)


def test_services_are_listed_once_in_order() -> None:
    answer = Reflection(["b", "a", reflection.NAME]).answer(
        pb.ServerReflectionRequest(list_services="")
    )
    listed = [service.name for service in answer.list_services_response.service]
    assert listed == ["a", "b", reflection.NAME]


def test_an_error_has_the_request_that_it_answers() -> None:
    asked = pb.ServerReflectionRequest(file_by_filename="missing.proto")
    answer = Reflection([]).answer(asked)
    assert answer.error_response.error_code == 5 and answer.original_request == asked
