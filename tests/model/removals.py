"""How each condition is taken out of the model's rules, and which property must then fail.

coordinator/consensus/DESIGN.md describes the conditions under the same names.
"""

from typing import NamedTuple

LEADER, COMMITS = "one_leader_per_term", "commits_survive"
READS, RENEWALS = "reads_are_current", "renewals_precede_elections"


class Removal(NamedTuple):
    search: str
    violated: str | None
    """The property that fails in that search without the condition, or None if the condition is redundant there."""
    text: str
    """A text that occurs once in the rules. A space stands for any white space, also across continued lines."""
    replacement: str = ""


REMOVALS = {
    "one_vote": Removal("five voters", LEADER, "&& !voted[m]"),
    "log_up_to_date": Removal(
        "restarts", COMMITS, "INTACT -> UP_TO_DATE(disk_log[c], disk_log[m])", "INTACT -> true"
    ),
    "change_after_no_op": Removal(
        "rival removals",
        LEADER,
        "l != m && NO_CHANGE_UNDER_WAY(l))",
        "l != m && INCLUDES(COMMIT_OF(l), CHANGES_IN(LOG_OF(l))))",
    ),
    "same_term": Removal("restarts", RENEWALS, "t == term[l]", "true"),
    "no_op_committed": Removal(
        "restarts", READS, "t == term[l] && NO_OP_COMMITTED(l)", "t == term[l]"
    ),
    "asker_votes": Removal("learner", READS, "HAS(voters[l], m) && VOTES_OF", "VOTES_OF"),
    "two_are_a_majority": Removal("learner", READS, "&& VOTES_OF_THE_TWO(l) >= QUORUM(voters[l])"),
    "leader_votes": Removal("four voters", READS, "(HAS(voters[l], l) -> 2 : 1)", "2"),
    "newest_voters": Removal(
        "learner",
        None,
        "HAS(voters[l], m) && VOTES_OF_THE_TWO(l) >= QUORUM(voters[l])",
        "HAS(VOTERS_OF(COMMIT_OF(l)), m) && 1 + HAS(VOTERS_OF(COMMIT_OF(l)), l) >= QUORUM(VOTERS_OF(COMMIT_OF(l)))",
    ),
    "term_unchanged": Removal("restarts", RENEWALS, "&& term[m] <= term[l]"),
    "asker_intact": Removal(
        "loss", READS, "MAY_NAME_TERM(m) (loss[m] == INTACT)", "MAY_NAME_TERM(m) true"
    ),
    "term_restored": Removal(
        "loss",
        READS,
        "IF kind == INEXACT THEN",
        "term[m] = LAST_TERM(disk_log[m]); IF kind == INEXACT THEN",
    ),
    "vote_restored": Removal(
        "loss", LEADER, "IF kind == INEXACT THEN", "voted[m] = false; IF kind == INEXACT THEN"
    ),
    "no_campaign": Removal("loss", COMMITS, "&& loss[m] == INTACT"),
    "record_exact": Removal("loss", COMMITS, "loss[m] == EXACT &&"),
    "record_reached": Removal("loss", COMMITS, "&& UP_TO_DATE(disk_log[c], recorded_end[m])"),
    "terms_compared": Removal(
        "loss in three terms",
        COMMITS,
        "UP_TO_DATE(disk_log[c], recorded_end[m])",
        "LENGTH(disk_log[c]) >= LENGTH(recorded_end[m])",
    ),
    "own_log_reached": Removal(
        "loss", COMMITS, "UP_TO_DATE(disk_log[c], disk_log[m]) : IS_PARTNER", "true : IS_PARTNER"
    ),
    "merged_position": Removal(
        "two losses", COMMITS, "IF UP_TO_DATE(disk_log[m], recorded_end[m])", "IF true"
    ),
    "merged_exactness": Removal("two losses", COMMITS, "&& loss[m] != INEXACT"),
    "only_two": Removal("loss", COMMITS, "IS_PARTNER(m, c) (", "IS_PARTNER(m, c) (true ||"),
    "two_in_committed_set": Removal(
        "shrinking to two",
        COMMITS,
        "SOME_PREFIX(COMMON(disk_log[m], committed), NO_THIRD_KNOWN, m, c)",
        "NO_THIRD_KNOWN(disk_log[m], m, c)",
    ),
    "two_in_newest_set": Removal("growing pair", None, "&& JUST_TWO(disk_log[m], m, c)"),
    "no_learner": Removal("growing pair", None, "&& MEMBERS_OF(log) == PAIR(m, c)"),
    "no_third_met": Removal(
        "growing pair", COMMITS, "&& INCLUDES(PAIR(m, c), MINUS(met[m], REMOVED_IN(log)))"
    ),
    "voters_recorded": Removal(
        "growing pair", COMMITS, "record_met(m, VOTERS_OF(disk_log[m]))", "skip"
    ),
    "removal_recorded": Removal(
        "shrinking to one",
        COMMITS,
        "ADD(ex_partners[m], MINUS(VOTERS_OF(previous), ONLY(m)))",
        "skip",
    ),
    "removal_synced": Removal(
        "shrinking to one", COMMITS, "INCLUDES(disk_log[l], CHANGES_IN(LOG_OF(l)))", "true"
    ),
    "caught_up_to_record": Removal("loss", COMMITS, "&& UP_TO_DATE(disk_log[m], recorded_end[m])"),
    "caught_up_by_read": Removal("loss", COMMITS, "&& (loss[m] == EXACT || COMPLETED_READ(m))"),
    "no_probe_answer": Removal("loss", READS, "&& COUNTS_FOR(voter, l)"),
    "no_acknowledgement": Removal("loss", COMMITS, "&& COUNTS_FOR(m, leader[t])"),
    "match_forgotten": Removal("five voters", COMMITS, "DROP(acked[m], OF_TERM(term[l]))", "skip"),
    "one_of_two_voters": Removal(
        "loss", READS, "HAS(voters[l], l) && SIZE(voters[l]) <= 2", "true"
    ),
    "voters_settled": Removal("shrinking to two", READS, "<= 2 && NO_CHANGE_UNDER_WAY(l)", "<= 2"),
    "votes_confirmed": Removal("five voters", COMMITS, "DROP(votes[i], ONLY(m))", "skip"),
}
