"""Mutations of how members notice a shortened journal, and an old copy of a folder."""

from __future__ import annotations

from tests.mutations.mutation import of_consensus

MUTATIONS = [
    of_consensus(
        "the-only-voter-syncs-its-term-before-it-sends",
        "engine/replication",
        " or not self._core.vote_is_synced",
        "",
        "history_check",
    ),
    of_consensus(
        "the-end-of-the-journal-is-recorded",
        "journal",
        "            self._record_end()",
        "            pass",
        "recovery",
    ),
    of_consensus(
        "the-end-is-synced-with-a-new-file",
        "journal",
        "self._recording(end, sync=creates)",
        "self._recording(end)",
        "recovery",
    ),
    of_consensus(
        "a-loss-outlasts-restarts",
        "recovery",
        "            replace_file(self._disk, LOST, self._lost_file.encode(self.lost))",
        "            pass",
        "recovery",
    ),
    of_consensus(
        "a-lost-vote-is-restored",
        "recovery",
        "            journal.set_state(end.term, end.vote)",
        "            pass",
        "recovery",
    ),
    of_consensus(
        "the-only-voter-refuses-a-shortened-journal",
        "folder",
        "elif recovery.lacks_entries:",
        "elif False:",
        "recovery",
    ),
    of_consensus(
        "only-a-complete-journal-replaces-a-snapshot",
        "recovery",
        "if journal.first_index == 1:",
        "if True:",
        "folder",
    ),
    of_consensus(
        "no-vote-while-catching-up",
        "engine/dispatch",
        "TimeoutNow() if self._catching_up.active:",
        "TimeoutNow() if False:",
        "history_check",
    ),
    of_consensus(
        "no-campaign-while-catching-up",
        "engine/replica",
        "voter and not self.catching_up.active",
        "voter",
        "history_check",
    ),
    of_consensus(
        "catching-up-needs-a-read",
        "engine/catching_up",
        " and self._read.done()",
        "",
        "history_check",
    ),
    of_consensus(
        "catching-up-needs-the-lost-entries",
        "engine/catching_up",
        " and journal.position >= lost.position",
        "",
        "history_check",
    ),
    of_consensus(
        "lost-entries-count-no-more",
        "engine/replication",
        "self._core.forget_match_index(member)",
        "pass",
        "history_check",
    ),
    of_consensus(
        "a-leader-notices-a-longer-committed-log",
        "engine/history_check",
        "last_index:\n            return True",
        "last_index:\n            return False",
        "history_check",
    ),
    of_consensus(
        "entries-are-compared-by-checksum",
        "landmarks",
        " or (known and self.checksum != other.checksum)",
        "",
        "history_check",
    ),
    of_consensus(
        "a-deposed-leader-judges-no-log",
        "engine/history_check",
        " or self._core.term < check.term",
        "",
        "history_check",
    ),
    of_consensus(
        "a-forked-member-does-not-start-again",
        "folder",
        "                check_not_forked(self._folder.disk)",
        "                pass",
        "recovery",
    ),
]
