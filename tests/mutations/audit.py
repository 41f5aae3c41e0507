"""Mutations: the content of the audit log, and its protection from clients that would fill it."""

from tests.mutations.mutation import Mutation

CALLS = "tests/unit/access/test_audit.py"
LOG = "tests/unit/audit/test_log.py"

MUTATIONS = [
    Mutation(
        "a-fast-call-that-is-refused-is-recorded",
        "coordinator/net/grpc/front/connection.py",
        "            error.refused(self.peer)\n",
        "            pass\n",
        CALLS,
    ),
    Mutation(
        "a-command-that-is-refused-when-it-is-applied-is-recorded",
        "coordinator/node/writes/proposals.py",
        "if outcome.result is DENIED and pending.denied is not None:",
        "if False:",
        CALLS,
    ),
    Mutation(
        "the-audit-log-is-for-root",
        "coordinator/api/audit.py",
        "        self._node.require_root()\n",
        "",
        CALLS,
    ),
    Mutation(
        "equal-entries-are-counted",
        "coordinator/audit/log.py",
        "        repeats = recent.get(event)\n",
        "        repeats = None\n",
        LOG,
    ),
    Mutation(
        "different-entries-are-limited",
        "coordinator/audit/log.py",
        "if event not in recent and len(recent) >= self._different_max:",
        "if False:",
        LOG,
    ),
    Mutation(
        "a-part-of-a-line-on-a-full-disk-is-removed",
        "coordinator/audit/files.py",
        "                    os.ftruncate(file, size)\n",
        "                    pass\n",
        LOG,
    ),
]
