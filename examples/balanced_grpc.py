"""Balances gRPC calls over the instances of a service while one of them shuts down. No call fails.

    python examples/balanced_grpc.py

It prints

    answered: reports-1, reports-2
    reports-1 drained and ended
    answered: reports-2
"""

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc

import coordinator_client
from coordinator_client import Client, Registration

ENDPOINTS = os.environ.get("COORDINATOR_ENDPOINTS", "127.0.0.1:2379")


@contextmanager
def serving(client: Client, id: str) -> Iterator[Registration]:
    """Runs a server with one method, and registers it. Your program would use a servicer from its .proto file."""

    def who(request: bytes, context: Any) -> bytes:
        return id.encode()

    methods: dict[str, Any] = {"Who": grpc.unary_unary_rpc_method_handler(who)}
    server = grpc.server(ThreadPoolExecutor(4))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Reports", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        with client.register("reports", "127.0.0.1", port, id=id, drain_s=0.5) as registration:
            yield registration
    finally:
        server.stop(1).wait()


def main() -> None:
    with (
        coordinator_client.connect(ENDPOINTS) as client,
        client.discover("reports", allow_stale=True) as view,
        coordinator_client.grpc_channel(view) as channel,
        serving(client, "reports-2"),
    ):
        # With a stub: who = ReportsStub(channel).Who
        who: Any = channel.unary_unary("/Reports/Who")
        with serving(client, "reports-1"):
            view.wait_for(2, timeout_s=5)
            answers: set[bytes] = set()
            # An instance gets calls once the channel is connected to it.
            while len(answers) < 2:
                answers.add(who(b"", timeout=5))
            print("answered:", ", ".join(sorted(answer.decode() for answer in answers)))
        print("reports-1 drained and ended")
        answers = {who(b"", timeout=5) for _ in range(10)}
        print("answered:", ", ".join(sorted(answer.decode() for answer in answers)))


if __name__ == "__main__":
    main()
