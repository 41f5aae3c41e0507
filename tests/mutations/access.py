"""Mutations: rights of users, and how long they last."""

from __future__ import annotations

from tests.mutations.mutation import Mutation

STREAMS = "tests/unit/access/test_user_streams.py"
FAIL_CLOSED = "tests/unit/access/test_commands_fail_closed.py"
JOINING = "tests/unit/access/test_joining.py"

MUTATIONS = [
    Mutation(
        "no-user-proposes-a-command-of-the-leader",
        "coordinator/access/user_node.py",
        "LeaderCommand):\n            raise permission_denied(",
        "LeaderCommand):\n            return command or (",
        FAIL_CLOSED,
    ),
    Mutation(
        "an-unknown-command-is-not-allowed",
        "coordinator/state/machine.py",
        "        return unhandled(command, False)",
        "        return unhandled(command, True)",
        FAIL_CLOSED,
    ),
    Mutation(
        "a-stream-ends-with-its-token",
        "coordinator/access/user_streams.py",
        "            stream.identify(stream.call)\n",
        "",
        STREAMS,
    ),
    Mutation(
        "a-deleted-user-with-a-certificate-loses-its-streams",
        "coordinator/access/user_streams.py",
        "if existed and not stream.exists and",
        "if False and",
        STREAMS,
    ),
    Mutation(
        "a-pipeline-answers-before-it-ends",
        "coordinator/api/pipeline.py",
        "        return bool(self._open or self._replies_size_bytes) or quiet_s < QUIET_S",
        "        return False",
        STREAMS,
    ),
    Mutation(
        "a-node-proves-which-member-it-is",
        "coordinator/access/user_node.py",
        "            if not hmac.compare_digest(wanted.encode(), secret.encode()):",
        "            if not secret:",
        JOINING,
    ),
    Mutation(
        "a-revoked-certificate-loses-its-connections",
        "coordinator/net/grpc/front/server.py",
        "            self._close_refused(self._state)\n",
        "            pass\n",
        "tests/unit/net/test_encryption.py",
    ),
    Mutation(
        "a-member-with-a-revoked-certificate-is-refused",
        "coordinator/consensus/connection.py",
        "        if self.refuse_revoked():\n",
        "        if False:\n",
        "tests/unit/consensus/test_encryption.py",
    ),
]
