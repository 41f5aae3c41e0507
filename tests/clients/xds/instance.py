"""A gRPC server that answers each call with its name.

When run as a program, it prints its port, and exits when its standard input is closed.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.protobuf.wrappers_pb2 import StringValue


def serve(name: str, port: int = 0) -> tuple[grpc.Server, int]:
    """Returns a running server and its port."""
    reply = StringValue(value=name).SerializeToString()
    methods = {"Name": grpc.unary_unary_rpc_method_handler(lambda request, context: reply)}
    handler = grpc.method_handlers_generic_handler("test.Instance", methods)
    server = grpc.server(ThreadPoolExecutor(2), [handler])
    port = server.add_insecure_port(f"127.0.0.1:{port}")
    server.start()
    return server, port


if __name__ == "__main__":
    server, port = serve(sys.argv[1])
    print(port, flush=True)
    sys.stdin.read()
    server.stop(0)
