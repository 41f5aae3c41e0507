"""Mutations of linearizable reads, membership changes, leadership transfers, and TLS between members."""

from tests.mutations.mutation import of_consensus

READS = [
    of_consensus(
        "reads-need-a-quorum",
        "engine/reads",
        "if not self._core.is_quorum(len(probe.answers)):",
        "if False:",
        "engine/reads",
    ),
    of_consensus(
        "reads-wait-for-the-term",
        "engine/reads",
        "if not self._core.noop_committed:",
        "if False:",
        "engine/reads",
    ),
    of_consensus(
        "answers-to-this-probe-only",
        "engine/reads",
        "if probe is None or probe.round != round_:",
        "if probe is None:",
        "engine/reads",
    ),
    of_consensus(
        "probe-answers-of-voters-only",
        "engine/dispatch",
        "if self._core.is_voter(member):\n                        self._reads",
        "if True:\n                        self._reads",
        "engine/reads",
    ),
    of_consensus(
        "reads-wait-until-applied",
        "engine/reads",
        "self._ready[0][0] <= self._core.applied_index:",
        "self._ready[0][0] <= self._core.last_index:",
        "engine/reads",
    ),
    of_consensus(
        "rounds-of-this-run-only",
        "engine/reads",
        "itertools.count(secrets.randbits(61))",
        "itertools.count(1)",
        "engine/reads",
    ),
    of_consensus(
        "replies-of-the-leader-asked",
        "engine/reads",
        "(request.leader, request.round) == (member, round_):",
        "request.round == round_:",
        "engine/reads",
    ),
    of_consensus(
        "old-leaders-are-not-confirmed",
        "engine/dispatch",
        "if (\n                    self._accept_leader(member, message.term)",
        "if (\n                    True",
        "engine/reads",
    ),
    of_consensus(
        "confirmations-end-with-the-term",
        "engine/reads",
        "        for confirmation in self._confirmations.take():\n            _resolve(confirmation, None)\n",
        "",
        "engine/reads",
    ),
    of_consensus(
        "confirming-requests-need-a-leader",
        "engine/reads",
        "core.leading and term",
        "term",
        "engine/reads",
    ),
    of_consensus(
        "confirming-requests-need-the-same-term",
        "engine/reads",
        " and term == core.term",
        "",
        "engine/reads",
    ),
    of_consensus(
        "confirming-requests-wait-for-the-no-op",
        "engine/reads",
        " and core.noop_committed",
        "",
        "engine/reads",
    ),
    of_consensus(
        "confirming-requests-of-voters-only",
        "engine/reads",
        " and core.is_voter(member)",
        "",
        "engine/reads",
    ),
    of_consensus(
        "confirming-requests-need-a-quorum",
        "engine/reads",
        " and core.is_quorum(1)",
        "",
        "engine/reads",
    ),
    of_consensus(
        "confirming-requests-must-be-known",
        "engine/replica",
        "self.application.requests_may_confirm and ",
        "",
        "engine/reads",
    ),
    of_consensus(
        "confirming-ends-with-dropping-out",
        "engine/replica",
        "self.resignation.dropped_out or ",
        "",
        "engine/reads",
    ),
    of_consensus(
        "confirming-waits-until-caught-up",
        "engine/replica",
        " or self.catching_up.active",
        "",
        "engine/history_check",
    ),
]


MEMBERS = [
    of_consensus(
        "one-change-at-a-time",
        "engine/membership",
        " and self._history.newest_index <= self._core.commit_index",
        "",
        "engine/membership",
    ),
    of_consensus(
        "changes-wait-for-the-term",
        "engine/membership",
        "self._core.noop_committed and ",
        "",
        "engine/membership",
    ),
    of_consensus(
        "changes-keep-a-quorum",
        "engine/membership",
        "if 2 * len(well) <= len(voters):",
        "if False:",
        "engine/membership",
    ),
    of_consensus(
        "cut-configurations-do-not-count",
        "member_set",
        "while self._changes and self._changes[-1][0] >= first:",
        "while False:",
        "member_set",
    ),
    of_consensus(
        "removed-members-informed-once-committed",
        "engine/replica",
        "self.transport.set_peers(self.members, self._committed_members.removed)",
        "self.transport.set_peers(self.members, self.history.newest.removed)",
        "engine/membership",
    ),
    of_consensus(
        "removed-candidates-informed-once-committed",
        "engine/replica",
        "removed=lambda member: member in self._committed_members.removed,",
        "removed=lambda member: member in self.history.newest.removed,",
        "engine/membership",
    ),
    of_consensus(
        "removed-candidates-are-informed",
        "engine/dispatch",
        "if self._removed(member):",
        "if False:",
        "engine/membership",
    ),
    of_consensus(
        "removed-stop-once-committed",
        "engine/replica",
        "if index == self._committed_member_set_index or index > self.core.applied_index:",
        "if index == self._committed_member_set_index:",
        "engine/membership",
    ),
    of_consensus(
        "removed-ids-stay-away",
        "member_set",
        "if peer.id in member_set.removed or member_set.get(peer.id) is not None:",
        "if member_set.get(peer.id) is not None:",
        "member_set",
    ),
    of_consensus(
        "a-member-without-its-data-is-refused",
        "engine/folder_check",
        "elif known != folder:",
        "elif False:",
        "engine/folder_check",
    ),
    of_consensus(
        "folder-ids-are-durable-before-votes-count",
        "engine/folder_check",
        "        if member in self._unsaved:\n            self._waiting[member] = []\n",
        "",
        "engine/folder_check",
    ),
    of_consensus(
        "the-last-voter-stays",
        "member_set",
        "if member_set.voters == {id}:",
        "if False:",
        "member_set",
    ),
    of_consensus(
        "transfers-append-nothing",
        "engine/leadership_transfer",
        "return self._done is not None\n",
        "return False\n",
        "engine/leadership_transfer",
    ),
    of_consensus(
        "transfers-once-caught-up",
        "engine/leadership_transfer",
        "target is None or core.match_index(target) < core.last_index:",
        "target is None:",
        "engine/leadership_transfer",
    ),
]


TLS = [
    of_consensus(
        "a-certificate-must-name-its-member",
        "transport",
        "connection.certified is not None and hello.name not in connection.certified",
        "False",
        "encryption",
    ),
    of_consensus(
        "members-without-tls-are-refused-if-it-is-required",
        "connection",
        "        elif tls.required:\n",
        "        elif False:\n",
        "encryption",
    ),
    of_consensus(
        "members-that-require-tls-never-connect-without",
        "dialing",
        "if connection.declined and not tls.required:",
        "if connection.declined:",
        "encryption",
    ),
    of_consensus(
        "a-member-would-accept-its-own-certificate",
        "encryption",
        "        self._check_own_certificate(made, contents)\n",
        "",
        "encryption",
    ),
]


MUTATIONS = [*READS, *MEMBERS, *TLS]
