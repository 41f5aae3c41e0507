"""A caller with grpcio. Its argument is the target. Each line of input is the timeout of one call, in milliseconds.

For each call, it prints a line: the name of the instance, or "!", the number of the status, and its message.
CHANNEL_OPTIONS may have the options of its channel, as JSON.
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
