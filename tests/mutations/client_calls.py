"""Mutations of how the client's calls reach a node."""

from tests.mutations.mutation import Mutation

CALLS = "tests/unit/client/transport/test_grpc_connection.py"
FLOW = "tests/unit/client/transport/test_flow.py"
SOCKETS = "tests/unit/client/transport/test_http2_transports.py"
REGISTRATIONS = "tests/unit/client/services/test_registration.py"
COPIES = "tests/unit/client/process/test_copies.py"
SIGNALS = "tests/unit/client/process/test_signals.py"
SESSIONS = "tests/unit/client/core/test_session.py"
SCHEDULE = "tests/unit/client/model/test_keepalive_schedule.py"
PAUSES = "tests/simulation/test_paused_clients.py"


def of_client(name: str, module: str, old: str, new: str, tests: str) -> Mutation:
    """A mutation of `client/coordinator_client/`, and the tests that must detect it."""
    return Mutation(name, f"client/coordinator_client/{module}.py", old, new, tests)


def of_coordctl(name: str, module: str, old: str, new: str, tests: str) -> Mutation:
    """A mutation of `client/coordctl/`, and the tests that must detect it."""
    return Mutation(name, f"client/coordctl/{module}.py", old, new, tests)


def of_transport(name: str, module: str, old: str, new: str, tests: str) -> Mutation:
    """A mutation of `client/coordinator_client/_transport/`, and the unit tests that must detect it."""
    return Mutation(name, f"client/coordinator_client/_transport/{module}.py", old, new, tests)


MUTATIONS = [
    of_transport(
        "an-arriving-answer-is-progress",
        "grpc_connection",
        "if call.arriving_s is not None:",
        "if False:",
        FLOW,
    ),
    of_transport(
        "an-idle-connection-makes-no-progress",
        "flow",
        "            self._leaving_since_s = self._clock()\n",
        "",
        FLOW,
    ),
    of_transport(
        "a-paused-stream-makes-no-progress",
        "grpc_connection",
        " or call.paused else now",
        " else now",
        FLOW,
    ),
    Mutation(
        "a-large-message-is-confirmed-while-it-arrives",
        "client/coordinator_common/http2/connection.py",
        "size >= LARGE_BYTES and self._now >= self._receipt_at",
        "False",
        FLOW,
    ),
    of_client(
        "https-is-never-plain-text",
        "_async/core/connection",
        "if needs_tls and tls is None:",
        "if False:",
        "tests/unit/client/core/test_connection_urls.py",
    ),
    of_client(
        "a-ttl-closes-no-session-that-has-keys",
        "_async/core/expiring",
        " and not found.session.key_count:",
        ":",
        "tests/unit/client/core/test_expiring.py",
    ),
    Mutation(
        "an-unapplied-put-saves-the-session-of-a-ttl",
        "coordinator/node/sessions/key_ttls.py",
        "if not may_name_session(entries, id):",
        "if True:",
        "tests/unit/node/sessions/test_key_ttls.py",
    ),
    of_client(
        "a-lock-is-not-taken-because-no-node-answers",
        "_async/recipes/lock",
        "taken=watch.served or watch.lost_at_s is None",
        "taken=True",
        "tests/unit/client/recipes/test_try_lock.py",
    ),
    of_client(
        "leaving-a-node-is-no-crash",
        "_async/core/keepalive",
        "stream.finish()",
        "stream.cancel()",
        PAUSES,
    ),
    of_client(
        "a-crash-is-noticed-while-the-client-changes-nodes",
        "_async/core/keepalive",
        "self._schedule.tie_again(io.now_s())",
        "pass",
        PAUSES,
    ),
    of_client(
        "a-pause-is-not-the-silence-of-a-node",
        "_process/clock",
        "self._part_s if paused else passed_s",
        "passed_s",
        "tests/unit/client/process/test_clock.py",
    ),
    of_client(
        "answers-are-read-before-a-session-is-lost",
        "_model/keepalive_schedule",
        "if unread and not entry.last_look_s:",
        "if False:",
        PAUSES,
    ),
    of_client(
        "a-fork-in-c-is-noticed",
        "_process/forks",
        "page.madvise(MADV_WIPEONFORK)",
        "pass",
        "tests/unit/client/process/test_fork_marks.py",
    ),
    of_client(
        "mules-get-no-fork-hooks",
        "_process/uwsgi",
        "any(name in uwsgi.opt for name in AGAINST_HOOKS)",
        "False",
        "tests/unit/client/process/test_fork_marks.py",
    ),
    of_coordctl(
        "orphans-of-a-command-are-adopted",
        "processes/keeper",
        "descendants.adopt_orphans(True)",
        "pass",
        "tests/unit/cli/test_child.py::test_work_outside_of_the_process_group_is_ended",
    ),
    of_coordctl(
        "orphans-of-a-keeper-are-killed",
        "processes/job",
        "descendants.adopt_orphans(True)",
        "pass",
        "tests/unit/cli/test_child.py::test_all_processes_die_with_the_keeper",
    ),
    of_coordctl(
        "a-command-ends-at-its-deadline",
        "processes/child",
        "now_s + remaining_s - self.kill_margin_s",
        "math.inf",
        "tests/unit/cli/test_child.py::test_the_last_deadline_stands",
    ),
    of_coordctl(
        "a-signal-to-the-group-is-not-repeated",
        "processes/child",
        "self._group_signals.take(number)",
        "False",
        "tests/unit/cli/test_child.py::test_each_signal_arrives_once",
    ),
    of_coordctl(
        "a-command-that-was-ended-is-no-success",
        "processes/child",
        "self.cut_short or not self.may_run()",
        "not self.may_run()",
        "tests/unit/cli/test_child.py::test_a_command_stays_cut_short",
    ),
    of_coordctl(
        "a-daemon-started-after-a-signal-is-spared",
        "processes/child",
        "each.started_by_s <= sent_after_s",
        "True",
        "tests/unit/cli/test_daemons.py::test_what_runs_when_the_next_holder_starts[earlier_INT_seen_late-False]",
    ),
    of_coordctl(
        "kill-daemons-spares-nothing",
        "processes/child",
        "self.kill_daemons or self.cut_short",
        "self.cut_short",
        "tests/unit/cli/test_daemons.py::test_what_runs_when_the_next_holder_starts[exit_0-True]",
    ),
    Mutation(
        "a-write-of-a-copy-is-no-retry",
        "coordinator/state/sessions.py",
        "if self.nonce and request.nonce not in (0, self.nonce):",
        "if False:",
        "tests/unit/state/test_sessions_nonces.py",
    ),
    of_client(
        "a-copy-of-a-holder-writes-nothing",
        "_async/core/numbered_writes",
        "if numbering.shared and needs_session(request):",
        "if False:",
        COPIES,
    ),
    of_client(
        "a-restored-process-gives-up-its-sessions",
        "_async/core/keepalive",
        "if self._jumps == jumps:",
        "if True:",
        COPIES,
    ),
    of_client(
        "only-an-old-stream-confirms-sessions",
        "_async/core/keepalive",
        "        if unconfirmed:",
        "        if False:",
        COPIES,
    ),
    of_client(
        "only-a-new-keep-alive-confirms-sessions",
        "_async/core/keepalive",
        "if self._schedule.confirmed_since(self._asked_s):",
        "if True:",
        COPIES,
    ),
    of_client(
        "unconfirmed-sessions-wait-for-a-slow-node",
        "_async/core/keepalive",
        "if late and self.unconfirmed():",
        "if False:",
        COPIES,
    ),
    of_client(
        "no-guarded-write-while-unconfirmed",
        "_async/core/writes",
        "elif needed:",
        "elif False:",
        COPIES,
    ),
    of_client(
        "a-handlers-exception-is-passed-on",
        "_process/signals",
        "        vars(error)[_MARK] = True\n",
        "",
        f"{SIGNALS}::test_an_exception_from_a_wait_is_not_caught_whatever_its_class",
    ),
    of_client(
        "the-caller-emits-log-records",
        "_process/handover",
        "        if not self._awaited:\n",
        "        if True:\n",
        f"{SIGNALS}::test_the_caller_emits_the_log_records_of_work_that_it_has_handed_over",
    ),
    of_client(
        "a-finalizer-works-in-another-thread",
        "_process/handover",
        "if running and (collection",
        "if False and (collection",
        "tests/unit/client/process/test_finalizers.py::test_other_threads_call_as_usual_during_a_collection",
    ),
    of_client(
        "a-leader-that-was-told-otherwise-campaigns-again",
        "_async/recipes/election",
        "if not self._denied and ",
        "if ",
        COPIES,
    ),
    of_client(
        "a-view-is-stale-after-a-long-pause",
        "_async/core/watch_stream",
        "if paused or self._jumps",
        "if self._jumps",
        COPIES,
    ),
    Mutation(
        "a-fork-waits-for-imports",
        "client/coordinator_common/lazy.py",
        "before=_wait_for_importers, ",
        "",
        "tests/unit/client/test_thin.py::test_a_fork_waits_for_an_import_in_another_thread",
    ),
    of_client(
        "a-registration-continues-its-session-after-an-outage",
        "_async/core/session",
        "if not lost._unconfirmed:",
        "if True:",
        REGISTRATIONS,
    ),
    of_client(
        "a-session-that-the-program-has-used-stays-lost",
        "_async/services/registration",
        "None if lost in self._shared else ",
        "",
        REGISTRATIONS,
    ),
    of_client(
        "a-transaction-is-one-change-of-settings",
        "_async/views/joint_keys",
        "part.state_at(revision) for part",
        "part.state_at(part.revision) for part",
        "tests/unit/client/views/test_joint_keys.py",
    ),
    of_transport(
        "no-call-is-sent-to-a-node-that-does-not-answer",
        "grpc_connection",
        "if self._waiting or not self.http2.settings_received or self.http2.full:",
        "if self._waiting or self.http2.full:",
        CALLS,
    ),
    of_transport(
        "a-slow-reader-makes-the-node-wait",
        "grpc_connection",
        "        if call.paused:\n",
        "        if False:\n",
        CALLS,
    ),
    of_transport(
        "a-node-that-does-not-answer-a-ping-is-left",
        "grpc_connection",
        "return now + wait_s if wait_s else None",
        "return now + 1",
        CALLS,
    ),
    of_transport(
        "a-call-that-a-node-refused-is-made-again",
        "http2_sync",
        "            if result is not REFUSED:\n                break\n",
        "            break\n",
        SOCKETS,
    ),
    of_transport(
        "a-forked-child-keeps-no-connection-open",
        "http2_async",
        "            self._descriptor.drop()",
        "            pass",
        SOCKETS,
    ),
    of_transport(
        "after-a-learner-comes-a-voter",
        "reconnect_advice",
        "zip_longest(learners, others)",
        "(learners, others)",
        "tests/unit/client/core/test_connection_advice.py",
    ),
    of_client(
        "streams-move-only-to-a-node-that-serves",
        "_async/core/connection",
        "if cluster_id and self.cluster.id in (0, cluster_id):",
        "if True:",
        "tests/unit/client/core/test_connection_advice.py",
    ),
    of_client(
        "a-node-in-back-off-is-asked-for-its-cluster",
        "_async/core/cluster_identity",
        "reconnect=True",
        "reconnect=False",
        "tests/unit/client/core/test_cluster_identity_changes.py",
    ),
    of_client(
        "a-stream-of-grpcio-waits-for-its-connection",
        "_transport/grpcio_async",
        "self.writable = connected",
        "self.writable = True",
        "tests/unit/client/core/test_connection_silence.py",
    ),
    of_client(
        "a-failed-write-keeps-the-status",
        "_transport/grpcio_async",
        "self._writer.cancel()",
        "pass",
        "tests/unit/client/transport/test_grpcio_async.py",
    ),
    of_client(
        "the-status-is-awaited-after-a-failed-write",
        "_transport/grpcio_async",
        "await self._next_message()",
        "await self._call.read()",
        "tests/unit/client/transport/test_grpcio_async.py",
    ),
    Mutation(
        "an-acknowledged-write-stays-uncertain",
        "client/coordinator_client/_async/core/numbered_writes.py",
        "write.uncertain &= failures.is_forgotten(failure)",
        "write.uncertain = False",
        "tests/unit/client/process/test_copies.py::test_a_write_is_not_repeated_if_a_copy_acknowledged_its_lost_answer",
    ),
    of_client(
        "a-session-to-tie-again-follows-no-other",
        "_model/keepalive_schedule",
        "not (entry.repeat or entry.untied) and ",
        "",
        SCHEDULE,
    ),
    of_client(
        "a-session-is-lost-when-its-id-is-reopened",
        "_async/core/keepalive_pool",
        "other.note_ended(session_id)",
        "pass",
        SESSIONS,
    ),
    of_client(
        "a-reopened-id-has-keep-alives-of-its-own",
        "_async/core/keepalive",
        "if session_id in self._on_lost:\n                return",
        "if False:\n                return",
        SESSIONS,
    ),
]
