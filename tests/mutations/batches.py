"""Mutations of batches, and of the checks that each call in a batch must pass. Only tests of batches judge them."""

from tests.mutations.mutation import Mutation

BATCHES = "net/batches"
CALLS = "net/grpc/front/batched_calls"
CONNECTION = "net/grpc/front/connection"
PIPELINE = "api/pipeline"
USER = "access/user_node"

OF_BATCHES = "tests/unit/net/test_batches.py"
OF_FRONT = "tests/unit/net/grpc/front/test_batched_calls.py"
TWINS = "tests/unit/net/test_batch_twins.py::test_batches_change_nothing_that_can_be_observed[1]"


def of_batch(name: str, module: str, old: str, new: str, tests: str) -> Mutation:
    return Mutation(f"batch-{name}", f"coordinator/{module}.py", old, new, tests)


MUTATIONS = [
    # Rights and the audit log.
    of_batch(
        "reads-need-rights",
        USER,
        "        self._user.require(query)\n        found = self._node.state.range(",
        "        found = self._node.state.range(",
        TWINS,
    ),
    of_batch(
        "etcd-reads-need-rights",
        USER,
        "        self._require_key(key)\n        kv = self._node.state.get(key)",
        "        kv = self._node.state.get(key)",
        OF_FRONT,
    ),
    of_batch(
        "writes-need-rights",
        USER,
        "            self.require(described.access)\n",
        "            pass\n",
        OF_FRONT,
    ),
    of_batch(
        "has-one-token",
        CALLS,
        "block is first or block.fields == first.fields",
        "block.fields[:6] == first.fields[:6]",
        OF_FRONT,
    ),
    of_batch(
        "has-one-token-despite-timeouts",
        "net/grpc/front/request_headers",
        "if len(changed) != 1:\n            return None\n",
        "if not (changed := changed[-1:]):\n            return None\n",
        OF_FRONT,
    ),
    of_batch(
        "audits-each-bad-token",
        CALLS,
        "                self._calls[stream_id].begin_now(body[PREFIX_BYTES:])\n",
        "                call = self._calls[stream_id]\n"
        "                if requests is not None and first.over:\n"
        "                    from coordinator.access.identity import invalid_token\n"
        "                    call.fail(invalid_token())\n"
        "                call.begin_now(body[PREFIX_BYTES:])\n",
        OF_FRONT,
    ),
    of_batch(
        "audits-denials",
        CONNECTION,
        "            error.refused(self.peer)\n",
        "            pass\n",
        OF_FRONT,
    ),
    of_batch(
        "audits-late-denials",
        USER,
        "partial(self._late_refusal, described, CLIENT.get())",
        "partial(permission_denied, 'late')",
        OF_FRONT,
    ),
    of_batch(
        "audits-postponed-denials-for-their-client",
        CONNECTION,
        "self._finish_next_call, context=Context())",
        "self._finish_next_call)",
        OF_FRONT,
    ),
    of_batch(
        "of-a-stale-member-is-separated",
        CALLS,
        " or not first.parts.batches:",
        ":",
        TWINS,
    ),
    # Quotas and limits.
    of_batch(
        "keeps-quotas",
        "shares/admission",
        "if used + self._reserved[name] + more > limit:",
        "if False:",
        TWINS,
    ),
    of_batch("keeps-the-write-rate", "shares/admission", "return left >= 1", "return True", TWINS),
    of_batch(
        "keeps-the-share-of-open-calls",
        "shares/fairness",
        " or self.total + count > self._uncontested:",
        ":",
        TWINS,
    ),
    of_batch(
        "keeps-the-total-of-open-calls",
        CONNECTION,
        "            or server.statistics.calls_open + count > server.calls_max\n",
        "",
        TWINS,
    ),
    of_batch(
        "has-no-guests", CONNECTION, "            or first in server.users.guests\n", "", TWINS
    ),
    of_batch(
        "gives-its-share-back",
        CONNECTION,
        "calls.give_back(first.user, count)",
        "calls.give_back(first.user)",
        OF_FRONT,
    ),
    of_batch(
        "keeps-the-calls-of-a-pipeline",
        PIPELINE,
        "calls[: limits.pipeline_calls_max - self._open]",
        "calls",
        OF_BATCHES,
    ),
    of_batch(
        "keeps-the-size-of-a-pipeline",
        PIPELINE,
        "                or size_bytes >= limits.pipeline_size_bytes_max\n",
        "",
        OF_BATCHES,
    ),
    of_batch(
        "waits-for-a-slow-reader",
        CALLS,
        "connection.server.send_max, share)",
        "connection.server.send_max)",
        OF_FRONT,
    ),
    of_batch(
        "makes-no-replies-for-a-slow-reader",
        CALLS,
        "if behind or stream_id not in followers:",
        "if stream_id not in followers:",
        OF_FRONT,
    ),
    # Deadlines, cancellation and the stop.
    of_batch(
        "has-alike-timeouts",
        BATCHES,
        "return abs(other_s - first_s) <= min(SPREAD_S, SPREAD_SHARE * first_s)",
        "return True",
        TWINS,
    ),
    of_batch(
        "in-a-pipeline-has-alike-timeouts",
        PIPELINE,
        "(own_ms != first_ms and not",
        "(False and not",
        TWINS,
    ),
    of_batch(
        "has-a-deadline",
        CALLS,
        "            first.connection.server.deadlines.add(self, earliest)\n",
        "",
        TWINS,
    ),
    of_batch(
        "keeps-the-deadline-of-each-call",
        CALLS,
        "else self._since + timeout_s",
        "else self._first.deadline",
        OF_FRONT,
    ),
    of_batch(
        "cancels-a-put",
        BATCHES,
        "return next((future for future, own in self._own.items() if own is call), None)",
        "return None",
        OF_FRONT,
    ),
    of_batch("cancels-a-read", BATCHES, "if call in read.values:", "if False:", OF_FRONT),
    of_batch(
        "goes-on-without-a-cancelled-read",
        BATCHES,
        "return None if read.values else read.future",
        "return read.future",
        TWINS,
    ),
    of_batch(
        "ends-with-its-connection",
        CONNECTION,
        "    def _cancel_all(self) -> None:\n        self._separate_batches()\n",
        "    def _cancel_all(self) -> None:\n",
        TWINS,
    ),
    of_batch(
        "ends-at-a-stop",
        CONNECTION,
        "        self.schedule_flush()\n        self._separate_batches()\n",
        "        self.schedule_flush()\n",
        TWINS,
    ),
    of_batch(
        "does-not-form-during-a-stop",
        CONNECTION,
        "            or server.stopping.is_set()\n",
        "",
        TWINS,
    ),
    # Reads, metrics and the scheduler.
    of_batch(
        "keeps-local-and-linearizable-reads-apart",
        BATCHES,
        "(read := reads.get(local)) is None",
        "(read := reads.get(True) or reads.get(local)) is None",
        TWINS,
    ),
    of_batch(
        "counts-calls",
        CONNECTION,
        "statistics.ended[OK] += count",
        "statistics.ended[OK] += 1",
        TWINS,
    ),
    of_batch("counts-calls-of-etcd", CALLS, "                    parts.ended(None)\n", "", TWINS),
    of_batch("counts-reads", BATCHES, ", count=self.values.__len__)", ")", TWINS),
    of_batch("waits-for-its-turn", CALLS, "if scheduler.has_time():", "if True:", OF_FRONT),
    of_batch("keeps-the-budget", BATCHES, "has_time = scheduler.may_go_on()", "pass", OF_FRONT),
    of_batch("keeps-its-slice", BATCHES, "scheduler.may_go_on()", "scheduler.has_time()", OF_FRONT),
]
