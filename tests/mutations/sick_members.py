"""Mutations of the safeguards that keep a malfunctioning member from doing more harm than a dead member."""

from tests.mutations.host import of_host
from tests.mutations.mutation import Mutation, of_consensus, of_node

STALE = "tests/unit/server/test_stale.py"
STALE_REFUSALS = "tests/unit/access/test_stale_refusals.py"
OVERRULED = (
    "tests/unit/agent/test_nodes.py::test_only_a_current_node_overrules_the_refusal_of_a_stale_one"
)
STALE_VIEWS = "tests/unit/client/services/test_stale_views.py"


def simulated(name: str, module: str, old: str, new: str, test: str) -> Mutation:
    """A mutation of `coordinator/<module>.py`, detected by one test of the simulated sick members."""
    tests = f"tests/simulation/test_sick_members.py::test_{test}"
    return Mutation(name, f"coordinator/{module}.py", old, new, tests)


RESIGNATION = "consensus/engine/resignation"

SLOW_DISKS = "tests/simulation/test_slow_disks.py"

MUTATIONS = [
    Mutation(
        "a-stale-member-detects-stale-refusals",
        "coordinator/access/stale_refusals.py",
        "and freshness.may_have_missed_changes()",
        "and False",
        STALE_REFUSALS,
    ),
    Mutation(
        "status-calls-keep-their-refusal",
        "coordinator/access/stale_refusals.py",
        "type(request).__name__ in _ABOUT_MEMBER",
        "False",
        STALE_REFUSALS,
    ),
    Mutation(
        "unary-calls-handle-stale-refusals",
        "coordinator/access/user_services.py",
        "not self._freshness.known_current",
        "False",
        STALE_REFUSALS,
    ),
    Mutation(
        "local-calls-keep-their-refusal",
        "coordinator/access/user_services.py",
        "asks_this_member(asked)",
        "False",
        STALE_REFUSALS,
    ),
    Mutation(
        "pipelines-handle-stale-refusals",
        "coordinator/api/pipeline.py",
        "error if final else",
        "error if True else",
        STALE_REFUSALS,
    ),
    Mutation(
        "http-handles-stale-refusals",
        "coordinator/server/sites.py",
        "and not client.accepts_stale",
        "and False",
        STALE_REFUSALS,
    ),
    Mutation(
        "stale-requests-keep-their-refusal",
        "coordinator/server/sites.py",
        "error if stale else",
        "error if False else",
        STALE_REFUSALS,
    ),
    Mutation(
        "agents-keep-their-refusal",
        "coordinator/gateways/consul/errors.py",
        "NO_HOLD in request.headers",
        "False",
        STALE_REFUSALS,
    ),
    Mutation(
        "watches-of-etcd-handle-stale-refusals",
        "coordinator/gateways/etcd/watch.py",
        "if not node.freshness.may_have_missed_changes():",
        "if True:",
        STALE_REFUSALS,
    ),
    Mutation(
        "zookeeper-handles-stale-refusals",
        "coordinator/gateways/zookeeper/connection.py",
        "retryable_if_stale(error, self._service.node.freshness)",
        "error",
        STALE_REFUSALS,
    ),
    Mutation(
        "redis-handles-stale-refusals",
        "coordinator/gateways/redis/connection.py",
        "retryable_if_stale(error, self._freshness) is not error",
        "False",
        STALE_REFUSALS,
    ),
    Mutation(
        "agents-in-an-outage-keep-their-refusal",
        "coordinator/agent/nodes.py",
        "if refusal and attempts.tried_all_nodes:",
        "if False:",
        OVERRULED,
    ),
    Mutation(
        "agents-at-stale-nodes-keep-their-refusal",
        "coordinator/agent/nodes.py",
        "repeatable and STALE in reply.headers",
        "False",
        OVERRULED,
    ),
    Mutation(
        "a-member-that-is-behind-gives-no-last-list",
        "coordinator/node/health/freshness.py",
        " and not self.behind and ",
        " and ",
        STALE_VIEWS,
    ),
    Mutation(
        "a-restarted-member-gives-no-last-list",
        "coordinator/node/health/freshness.py",
        " and self.age_s is not None",
        "",
        STALE_VIEWS,
    ),
    Mutation(
        "a-stale-list-replaces-no-newer-one",
        "client/coordinator_client/_async/services/discovery.py",
        "batch.revision >= revision",
        "True",
        STALE_VIEWS,
    ),
    Mutation(
        "a-stale-list-is-not-saved",
        "client/coordinator_client/_async/services/discovery.py",
        " and self._confirmed:",
        ":",
        STALE_VIEWS,
    ),
    Mutation(
        "a-view-leaves-the-node-of-its-stale-list",
        "client/coordinator_client/_async/core/watch.py",
        "if self._cursor.exhausted:",
        "if False:",
        STALE_VIEWS,
    ),
    Mutation(
        "a-stream-of-stale-lists-ends",
        "coordinator/catalog/reading/last_lists.py",
        "if follower.complete:",
        "if False:",
        "tests/unit/gateways/rest/test_stale_lists.py",
    ),
    Mutation(
        "no-campaign-while-a-vote-waits-for-the-disk",
        "coordinator/consensus/engine/elections.py",
        "if self._election_is_under_way():\n            self",
        "if False:\n            self",
        SLOW_DISKS,
    ),
    Mutation(
        "no-pre-vote-while-a-vote-waits-for-the-disk",
        "coordinator/consensus/engine/elections.py",
        "if self._election_is_under_way():\n            return",
        "if False:\n            return",
        SLOW_DISKS,
    ),
    Mutation(
        "a-synced-vote-has-time-to-arrive",
        "coordinator/consensus/engine/elections.py",
        " or core.now() < self._undecided_until",
        "",
        "tests/unit/consensus/engine/test_elections.py",
    ),
    Mutation(
        "the-first-note-waits-on-a-slow-disk",
        "coordinator/node/sessions/silences.py",
        "FIRST_NOTE_SYNCS * sync_s",
        "0",
        SLOW_DISKS,
    ),
    simulated(
        "writes-do-not-wait-for-the-leaders-disk",
        "consensus/engine/replica",
        " and self.core.commit_index < self.journal.last_index",
        "",
        "a_leader_whose_disk_hangs_hands_over_and_no_write_waits",
    ),
    simulated(
        "a-leader-whose-disk-hangs-resigns",
        RESIGNATION,
        "self._sync_is_overdue and entry.followers_beat(self._durability.running_s)",
        "False",
        "one_write_is_enough_to_find_a_disk_that_hangs",
    ),
    simulated(
        "slow-followers-delay-a-resignation-only-for-a-while",
        RESIGNATION,
        "overtaken_s > DISK_HANGS_ELECTIONS * self._election_s",
        "False",
        "a_leader_whose_disk_hangs_hands_over_when_a_majority_without_it_is_back",
    ),
    simulated(
        "a-disk-is-only-slow-beside-faster-ones",
        RESIGNATION,
        " and sync_s > FITTER_FACTOR * self.followers_s",
        "",
        "nobody_steps_down_if_all_disks_are_slow",
    ),
    simulated(
        "leadership-does-not-go-round",
        RESIGNATION,
        "urgent or not transfer.resigned_recently(member)",
        "True",
        "disks_that_are_slow_in_turn_pass_the_leadership_round_once_in_a_minute",
    ),
    simulated(
        "who-resigned-leaves-elections-to-others",
        RESIGNATION,
        "self._core.now() - self._resigned_at < RESIGNED_S",
        "False",
        "a_member_that_resigned_leaves_the_next_election_to_others",
    ),
    simulated(
        "who-resigned-leads-if-it-must",
        RESIGNATION,
        "leaderless_s < RELUCTANT_ELECTIONS * self._election_s",
        "True",
        "a_member_that_resigned_leads_again_if_no_other_can",
    ),
    simulated(
        "a-member-that-dropped-out-stores-nothing",
        "consensus/engine/dispatch",
        "if self._resignation.dropped_out:",
        "if False:",
        "a_follower_with_a_bad_disk_is_behind_and_returns[disk-low-entries]",
    ),
    simulated(
        "messages-after-a-gap-prove-nothing",
        "consensus/engine/staleness",
        "if since_s > self._gap_s:",
        "if False:",
        "messages_that_waited_during_a_pause_do_not_make_a_member_current",
    ),
    simulated(
        "stalls-extend-the-allowed-silence-only-for-a-while",
        "consensus/engine/core",
        "= extensions + 1",
        "= 0",
        "a_leader_in_a_minority_and_its_follower_are_stale_even_if_it_keeps_stalling[0.2]",
    ),
    simulated(
        "a-late-reply-to-a-read-counts",
        "consensus/engine/reads",
        "request.asked_at = core.now()",
        "request.asked_at, request.round = core.now(), next(self._rounds)",
        "a_follower_far_from_its_leader_becomes_current_after_a_pause",
    ),
    simulated(
        "sick-members-are-no-majority-with-room",
        "node/writes/space",
        " and m not in self._unfit",
        "",
        "a_member_that_dropped_out_returns_when_it_is_needed[hangs-entries]",
    ),
    of_consensus(
        "the-loop-waits-only-briefly-for-a-sync",
        "engine/durability",
        "job.ended.acquire(timeout=wait_s)",
        "job.ended.acquire()",
        "engine/durability",
    ),
    of_node(
        "only-a-minority-drops-out",
        "writes/space",
        "self._short and self._majority_has_room()",
        "self._short",
        "writes/space",
    ),
    of_node(
        "a-stale-member-returns-only-when-nearly-current",
        "health/freshness",
        "age_s < recovered_s",
        "age_s < self.limit_s",
        "health/freshness",
    ),
    simulated(
        "an-overloaded-cluster-does-not-stay-stale",
        "node/health/freshness",
        "age_s < recovered_s",
        "age_s < self._election_s",
        "members_that_are_all_overloaded_serve_again_after_an_outage",
    ),
    of_node(
        "an-overtaken-disk-makes-a-member-stale",
        "health/freshness",
        "condition.overtaken and condition.sync_running_s > self._hang_s",
        "False",
        "health/freshness",
    ),
    of_host(
        "a-stale-member-closes-connections",
        "host",
        "if closes and not closed_before:",
        "if False:",
        STALE,
    ),
    of_host(
        "a-member-that-is-behind-refuses-requests",
        "sites",
        "if not stale and self._freshness.is_behind():",
        "if False:",
        STALE,
    ),
]
