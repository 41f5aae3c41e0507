"""Mutations of the default gRPC server."""

from tests.mutations.mutation import Mutation


def of_front(name: str, module: str, old: str, new: str, *tests: str) -> Mutation:
    """A mutation of `coordinator/net/grpc/front/`, and the unit tests that must detect it."""
    files = " ".join(f"tests/unit/net/grpc/front/test_{test}.py" for test in tests)
    return Mutation(name, f"coordinator/net/grpc/front/{module}.py", old, new, files)


MUTATIONS = [
    of_front(
        "output-that-input-causes-is-written",
        "connection",
        "return self.http2.has_output or bool(",
        "return bool(",
        "connection",
    ),
    of_front(
        "a-deadline-that-passes-ends-the-call",
        "connection",
        "            server.deadlines.add(call, call.deadline)\n",
        "",
        "connection",
    ),
    of_front(
        "a-client-that-resets-ends-the-method",
        "connection",
        "        if call.task is not None:\n            self.server.cancel(call.task)\n",
        "",
        "connection",
    ),
    of_front(
        "calls-are-limited",
        "connection",
        "server.statistics.calls_open >= server.calls_max",
        "False",
        "connection",
    ),
    of_front(
        "unfinished-messages-are-bounded",
        "connection",
        "if self.unfinished > UNFINISHED_BYTES_MAX:",
        "if False:",
        "connection",
    ),
    of_front(
        "a-stream-waits-for-its-window",
        "connection",
        "self.http2.unsent(stream.stream_id) > UNSENT_BYTES_MAX\n",
        "False\n",
        "connection",
    ),
    of_front(
        "a-client-that-never-reads-is-disconnected",
        "connection",
        "if unread > UNREAD_BYTES_FACTOR * self.server.limits.connection_unread_bytes_max:",
        "if False:",
        "connection",
    ),
    of_front(
        "unread-messages-keep-the-window-closed",
        "connection",
        "        if not self._messages:\n            # The message is incomplete",
        "        if True:\n            # The message is incomplete",
        "connection",
    ),
    of_front(
        "a-client-must-begin-in-time",
        "connection",
        "settings_received=self.http2.settings_received",
        "settings_received=True",
        "new_connection",
    ),
    of_front(
        "pending-data-is-written-before-the-end",
        "connection",
        "        self._write()\n        self._closing = True\n",
        "        self._closing = True\n",
        "server",
        "connection",
    ),
    of_front(
        "a-goaway-is-followed-by-a-ping",
        "connection",
        "        self.http2.ping(GOAWAY_PING)\n",
        "",
        "server",
    ),
    of_front(
        "a-reply-that-waits-for-its-window-is-sent-before-the-end",
        "connection",
        " and not self.http2.unsent_total:",
        ":",
        "server",
    ),
    of_front(
        "a-server-that-stops-first-accepts-no-more",
        "server",
        "acceptor.stop_accepting()",
        "pass",
        "server",
    ),
    of_front(
        "a-request-target-is-a-path",
        "http1_bridge",
        "if not _TARGET.fullmatch(target):",
        "if not target:",
        "http1_bridge",
    ),
    of_front(
        "an-unread-request-waits",
        "http1_bridge",
        "if not self._reading or self._over:",
        "if self._over:",
        "http1_bridge",
    ),
    of_front(
        "a-response-waits-for-its-client",
        "http1_bridge",
        "while not self._over and self._connection.is_full(self):",
        "while False:",
        "http1_bridge",
    ),
    of_front(
        "an-incomplete-response-is-reset",
        "http1_bridge",
        "self._connection.http2.reset(self.stream_id, ErrorCode.INTERNAL_ERROR)",
        'self._connection.http2.send_data(self.stream_id, b"", True)',
        "http1_bridge",
    ),
    Mutation(
        "clients-show-certificates",
        "coordinator/certificates/contexts.py",
        "context.verify_mode = ssl.CERT_REQUIRED",
        "context.verify_mode = ssl.CERT_OPTIONAL",
        "tests/unit/net/test_encryption.py",
    ),
    Mutation(
        "changed-authorities-take-effect",
        "coordinator/certificates/files.py",
        "Reloads(files)",
        "Reloads(files[:2])",
        "tests/unit/net/test_encryption.py",
    ),
    Mutation(
        "keys-are-not-served-without-tls",
        "coordinator/gateways/etcd/json_gateway.py",
        "if request.secure else failure(UNENCRYPTED)",
        "",
        "tests/unit/gateways/etcd/test_json_gateway.py",
    ),
    Mutation(
        "progress-is-no-step-back",
        "coordinator/gateways/etcd/watch.py",
        "return watcher.idle and watcher.next_revision <= self._node.state.revision + 1",
        "return watcher.idle",
        "tests/unit/gateways/etcd/test_watch.py",
    ),
    Mutation(
        "etcd-drops-what-a-compacted-revision-replaced",
        "coordinator/gateways/etcd/database.py",
        "first.append(next(batches))",
        "pass",
        "tests/unit/gateways/etcd/test_database.py",
    ),
    Mutation(
        "batched-reads-wait-for-a-barrier",
        "coordinator/net/batches.py",
        "readable(None, local=local,",
        "readable(None, local=True,",
        "tests/simulation/test_batches.py",
    ),
]
