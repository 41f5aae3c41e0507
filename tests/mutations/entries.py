"""Mutations of the log: acknowledging, committing and applying entries."""

from tests.mutations.mutation import of_consensus

MUTATIONS = [
    of_consensus(
        "commit-needs-a-quorum-on-disk",
        "engine/core",
        "if count == 1 and fromIDx > self._quorum_index:",
        "if False:",
        "engine/core",
        "engine/durability",
    ),
    of_consensus(
        "leader-counts-itself-once-synced",
        "engine/replication",
        "indexes.append(self._journal.synced_index)",
        "indexes.append(core.last_index)",
        "engine/durability",
    ),
    of_consensus(
        "learners-do-not-count",
        "engine/replication",
        "core.match_indexes()",
        "[core.match_index(member) for member in self._members]",
        "engine/membership",
    ),
    of_consensus(
        "learners-are-no-voters",
        "engine/replica",
        "(member_set.voters, may_lead=",
        "([member.id for member in member_set.members], may_lead=",
        "engine/membership",
    ),
    of_consensus(
        "matches-of-this-term-only",
        "engine/core",
        "self._SyncObj__raftMatchIndex.clear()",
        "pass",
        "engine/core",
        "engine/membership",
    ),
    of_consensus(
        "matches-within-the-log",
        "engine/replication",
        "if ack.index <= self._journal.last_index:",
        "if True:",
        "engine/dispatch",
    ),
    of_consensus(
        "commit-within-the-message",
        "engine/dispatch",
        "core.follow_leader(member, append.term, min(append.commit_index, end))",
        "core.follow_leader(member, append.term, append.commit_index)",
        "engine/dispatch",
    ),
    of_consensus(
        "commit-within-the-journal",
        "engine/core",
        "return max(1, min(self._journal.commit_index, self._journal.last_index))",
        "return max(1, self._journal.commit_index)",
        "engine/core",
    ),
    of_consensus(
        "heartbeats-commit-nothing",
        "engine/replication",
        "Append(core.term, 0, 0, 0, ())",
        "Append(core.term, 0, 0, core.commit_index, ())",
        "engine/snapshot_transfer",
    ),
    of_consensus(
        "matching-entries-stay",
        "engine/dispatch",
        "if mine is None or mine.term != term:",
        "if True:",
        "engine/dispatch",
    ),
    of_consensus(
        "gaps-are-rejected",
        "engine/dispatch",
        "self._reject(member, append.prev_index, core.last_index + 1)",
        "self._acknowledge_known(member, core.last_index, append)",
        "engine/dispatch",
    ),
    of_consensus(
        "conflict-with-committed-entries",
        "engine/dispatch",
        "if append.prev_index + 1 + matching <= core.commit_index:",
        "if False:",
        "engine/dispatch",
    ),
    of_consensus(
        "another-term-at-a-committed-index",
        "engine/dispatch",
        "if previous.index <= core.commit_index:",
        "if False:",
        "engine/dispatch",
    ),
    of_consensus(
        "unknown-kinds-stop",
        "engine/dispatch",
        "if content[:1] not in KINDS:",
        "if False:",
        "engine/dispatch",
    ),
    of_consensus(
        "acks-wait-for-the-disk",
        "engine/dispatch",
        "self._durability.hold(member, AppendAck(self._core.term, False, 0, match))",
        "self._send(member, AppendAck(self._core.term, False, 0, match))",
        "engine/durability",
    ),
    of_consensus(
        "known-entries-acked-once-synced",
        "engine/dispatch",
        "synced = min(end, self._journal.synced_index)",
        "synced = end",
        "engine/durability",
    ),
    of_consensus(
        "votes-wait-for-the-disk",
        "engine/replica",
        "self.durability.hold(member, message)",
        "self.transport.send(member, message)",
        "engine/durability",
    ),
    of_consensus(
        "outbox-waits-for-the-disk",
        "engine/durability",
        "outbox, synced = self._outbox, self._journal.synced_mark",
        "outbox, synced = self._outbox, self._journal.mark",
        "engine/durability",
    ),
    of_consensus(
        "fsync-errors-stop",
        "engine/durability",
        "self._failed(failure)\n            return\n        obsolete",
        "pass\n        obsolete",
        "engine/durability",
    ),
    of_consensus(
        "fsync-errors-are-final",
        "engine/durability",
        "failure.__cause__ = error\n            self._failed(failure)\n            return\n        obsolete",
        "self._journal._running = None\n            return\n        obsolete",
        "engine/durability",
    ),
    of_consensus(
        "nothing-synced-after-a-failure",
        "engine/durability",
        "if not self._abandoned and not self._journal.syncing:",
        "if True:",
        "engine/durability",
    ),
    of_consensus(
        "older-programs-refuse-files-with-new-entries",
        "journal",
        "            or self._active_format != self._format\n",
        "",
        "journal",
    ),
    of_consensus(
        "applied-index-moves-first",
        "engine/applier",
        """        self._core.applied_index = index
        if entry.content[:1] not in APPLICATION_KINDS:
            return
        try:
            self._application.apply(index, entry.term, entry.content[1:])
""",
        """        if entry.content[:1] not in APPLICATION_KINDS:
            self._core.applied_index = index
            return
        try:
            self._application.apply(index, entry.term, entry.content[1:])
            self._core.applied_index = index
""",
        "engine/applier",
    ),
    of_consensus(
        "raising-application-stops",
        "engine/applier",
        'raise FatalError(f"entry {index} can\'t be applied: {error!r}") from error',
        "pass",
        "engine/applier",
    ),
]
