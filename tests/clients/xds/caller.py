"""A gRPC client that uses grpcio, and calls the target that its argument names.

Each line of input starts one call, and gives its timeout in milliseconds. For each call, the program prints a line with
the name of the instance that answered, or with "!", the status code and the error message. The environment variable
CHANNEL_OPTIONS can set the options of the channel, as JSON.
"""

import json
import os
import sys

import grpc

options = json.loads(os.environ.get("CHANNEL_OPTIONS", "[]"))
call = grpc.insecure_channel(sys.argv[1], options).unary_unary("/test.Instance/Name")
for line in sys.stdin:
    try:
        # The reply is a StringValue with a short text.
        print(call(b"", timeout=int(line) / 1000)[2:].decode(), flush=True)
    except grpc.RpcError as error:
        print(f"!{error.code().value[0]} {error.details()!r}", flush=True)
