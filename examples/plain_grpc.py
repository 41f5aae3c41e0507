"""Uses the cluster without Coordinator's library: with grpcio, and with stubs that it generates from proto/.

    python examples/plain_grpc.py

It prints

    /greeting is hello
    PUT /services/mail/instances/mail-1
    DELETE /services/mail/instances/mail-1 CAUSE_SESSION_EXPIRED
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import grpc

PROTO = Path(__file__).resolve().parent.parent / "proto"
NODE = (
    os.environ.get("COORDINATOR_ENDPOINTS", "127.0.0.1:2379").split(",")[0].removeprefix("http://")
)


def generate_stubs(folder: str) -> None:
    """Compiles the proto files into a folder, from which Python then imports them."""
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{PROTO}"]
    outputs = [f"--python_out={folder}", f"--grpc_python_out={folder}"]
    subprocess.run([*protoc, *outputs, *PROTO.glob("coordinator_client/pb/*.proto")], check=True)
    # The stubs' package has the library's name. Without this file, Python would prefer an installed library.
    Path(folder, "coordinator_client", "__init__.py").touch()
    sys.path.insert(0, folder)


def put_and_get(channel: grpc.Channel) -> None:
    from coordinator_client.pb.common_pb2 import Selector
    from coordinator_client.pb.kv_pb2 import PutRequest, RangeRequest
    from coordinator_client.pb.kv_pb2_grpc import KVStub

    keys = KVStub(channel)
    keys.Put(PutRequest(key=b"/greeting", value=b"hello"), timeout=5)
    found = keys.Range(RangeRequest(selector=Selector(key=b"/greeting")), timeout=5)
    print("/greeting is", found.kvs[0].value.decode())


def watch_an_instance_expire(channel: grpc.Channel) -> None:
    from coordinator_client.pb.common_pb2 import Cause, Event, Selector
    from coordinator_client.pb.registry_pb2 import Instance, RegisterRequest
    from coordinator_client.pb.registry_pb2_grpc import RegistryStub
    from coordinator_client.pb.session_pb2 import SessionOpenRequest
    from coordinator_client.pb.session_pb2_grpc import SessionStub
    from coordinator_client.pb.watch_pb2 import WatchCreate, WatchRequest
    from coordinator_client.pb.watch_pb2_grpc import WatchStub

    # An instance is a key below its service's prefix. The first response confirms that the watch has begun.
    create = WatchCreate(selector=Selector(key=b"/services/mail/instances/", prefix=True))
    responses = WatchStub(channel).Watch(iter([WatchRequest(create=create)]), timeout=30)
    next(responses)

    # A real service would now call Session.KeepAlive. This one doesn't, so its session expires after two seconds.
    session = SessionStub(channel).Open(SessionOpenRequest(ttl_ms=2000), timeout=5)
    instance = Instance(service="mail", id="mail-1", address="127.0.0.1", port=2525)
    RegistryStub(channel).Register(
        RegisterRequest(instance=instance, session=session.id), timeout=5
    )

    for event in (e for each in responses for batch in each.events.batches for e in batch.events):
        if event.type == Event.DELETE:
            print("DELETE", event.kv.key.decode(), Cause.Name(event.cause))
            return
        print("PUT", event.kv.key.decode())


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as stubs, grpc.insecure_channel(NODE) as channel:
        generate_stubs(stubs)
        put_and_get(channel)
        watch_an_instance_expire(channel)
