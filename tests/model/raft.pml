/* Ordinary Raft, with learners and with changes of one member at a time. Until you get to losses.pml, assume that
 * loss[m] is INTACT and that COUNTS_FOR is true, and skip `partner` and the calls of record_...(). */

#define LOG_OF(l)     leader_log[term[l]]
#define COMMIT_OF(l)  commit[term[l]]
#define HAD_LEADER(t)  (!EMPTY(leader_log[t]))
#define STILL_LED(t)   (role[leader[t]] == LEADER && term[leader[t]] == t)

/* ---- Elections ---- */

/* Member m may campaign at any time, which covers both a timeout and a transfer of leadership. A removed voter may
 * campaign until a later change shows it that its removal is committed.
 * Code: SyncObj._onTick, Elections.may_campaign, Elections.handle_timeout_now, Replica._apply_member_set */
ACTION(campaign(m, t),
    WHEN term[m] < t
    && HAS(EVER_VOTERS(disk_log[m]), m)
    && !CHANGED_SINCE_REMOVAL(disk_log[m], m)
    && loss[m] == INTACT
) {
    note_term(m, t);
    role[m] = CANDIDATE;
    voted[m] = true;
    voters[m] = VOTERS_OF(disk_log[m]);
    count_votes(m)
}

/* RequestVote: member m votes for c. As in a transfer, it does so even if it has a working leader.
 * Code: Dispatcher._handle_vote_request, SyncObj.__onMessageReceived */
ACTION(vote(m, c),
    WHEN role[c] == CANDIDATE
    && HAS(voters[c], m)
    && (term[m] < term[c] || (term[m] == term[c] && !voted[m]))
    && (loss[m] == INTACT -> UP_TO_DATE(disk_log[c], disk_log[m]) : MAY_VOTE_AFTER_LOSS(m, c))
) {
    note_term(m, term[c]);
    record_met(m, ONLY(c));
    voted[m] = true;
    ADD(votes[c], ONLY(m));
    count_votes(c)
}

/* Candidate c wins as soon as enough votes are sent: a late win looks like a leader that does nothing for a while.
 * Code: VoteCount.handle_vote, VoteCount._confirm, Core.is_quorum, SyncObj.__onBecomeLeader */
inline count_votes(c) {
    IF MAJORITY(UNION(votes[c], ONLY(c)), voters[c]) THEN
        check(one_leader_per_term, !HAD_LEADER(term[c]));
        IF !HAD_LEADER(term[c]) THEN become_leader(c) END
    END
}

inline become_leader(c) {
    record_met(c, votes[c]);
    role[c] = LEADER;
    votes[c] = NONE;
    leader[term[c]] = c;
    LOG_OF(c) = UNION(disk_log[c], NO_OP(term[c]));
    highest_elected = MAX(highest_elected, term[c]);
    check_commits()
}

/* Code: Dispatcher._note_term, Core.follow_term */
inline note_term(m, t) {
    IF t > term[m] THEN
        step_down(m);
        term[m] = t;
        voted[m] = false
    END
}

/* Code: Core._step_down, Replica.leadership_ends */
inline step_down(m) {
    IF role[m] == LEADER THEN
        EACH_MEMBER(i) { DROP(acked[i], OF_TERM(term[m])) }
        cancel_probes(term[m])
    END;
    role[m] = FOLLOWER;
    voters[m] = NONE;
    votes[m] = NONE
}

/* Code: Replica.recover, Reads.stop */
ACTION(restart(m), WHEN true) {
    step_down(m);
    cancel_reads(m);
    partner[m] = NONE
}

/* ---- Replication ---- */

#define NEW_ENTRY(l)  FIRST(MINUS(OF_TERM(term[l]), LOG_OF(l)))

/* Code: Core.append */
ACTION(propose(l), WHEN role[l] == LEADER) {
    assert(NEW_ENTRY(l) != NONE);  /* The encoding must have room for the entry. */
    ADD(LOG_OF(l), NEW_ENTRY(l))
}

#define MISSING(m, t)         MINUS(leader_log[t], disk_log[m])
#define UNCOMMITTED(t)        MINUS(COMMON(leader_log[t], OF_TERM(t)), commit[t])
#define UNACKNOWLEDGED(m, t)  MINUS(COMMON(disk_log[m], UNCOMMITTED(t)), acked[m])
/* Member m has synced uncommitted entries of term t that it has not acknowledged. */
#define OWES_ACK(m, t) ( \
    STILL_LED(t) \
    && !EMPTY(UNACKNOWLEDGED(m, t)) \
    && COUNTS_FOR(m, leader[t]))

/* AppendEntries: member m syncs one more entry from the leader of term t, drops conflicting entries, and acknowledges.
 * That leader may be long gone. A leader syncs its own log by this action too, so followers can be ahead of its disk.
 * Code: Dispatcher._handle_append, Dispatcher._handle_entries, Dispatcher.acknowledge, Durability.hold */
ACTION(append_entries(m, t),
    WHEN term[m] <= t
    && (!EMPTY(MISSING(m, t)) || OWES_ACK(m, t))
    && (m != leader[t] || STILL_LED(t))
    && HAS(EVER_MEMBERS(leader_log[t]), m)
) {
    note_term(m, t);
    record_met(m, ONLY(leader[t]));
    IF role[m] == CANDIDATE THEN step_down(m) END;
    IF !EMPTY(MISSING(m, t)) THEN
        old_log = disk_log[m];
        disk_log[m] = THROUGH(leader_log[t], FIRST(MISSING(m, t)));
        record_log_change(m, old_log)
    END;
    IF OWES_ACK(m, t) THEN ADD(acked[m], UNACKNOWLEDGED(m, t)) END
}

#define NEXT_TO_COMMIT(l)    FIRST(UNCOMMITTED(term[l]))
#define HAS_ACKED(m, entry)  INCLUDES(acked[m], entry)

/* Leader l commits the next entry of its own term. A sole voter must first sync the change that left it alone, so that
 * a loss leaves a trace of that change (ex_partners in losses.pml).
 * Code: Replication.handle_ack, Replication.quorum_index, Replica.quorum_index, SyncObj._onTick */
ACTION(advance_commit(l),
    WHEN role[l] == LEADER
    && NEXT_TO_COMMIT(l) != NONE
    && MAJORITY(THOSE(HAS_ACKED, NEXT_TO_COMMIT(l)), voters[l])
    && (voters[l] != ONLY(l) || INCLUDES(disk_log[l], CHANGES_IN(LOG_OF(l))))
) {
    entry = NEXT_TO_COMMIT(l);
    record_needed_voters(l, THOSE(HAS_ACKED, entry));
    COMMIT_OF(l) = THROUGH(LOG_OF(l), entry);
    ADD(committed, COMMIT_OF(l));
    EACH_MEMBER(i) { DROP(acked[i], entry) }
    check_commits()
}

inline check_commits() {
    for (later : 2 .. TERMS) {
        for (earlier : 1 .. later - 1) {
            check(commits_survive, !HAD_LEADER(later) || INCLUDES(leader_log[later], commit[earlier]))
        }
    }
}

/* ---- Changes of the members ---- */

#define NO_OP_COMMITTED(l)      (!EMPTY(COMMIT_OF(l)))
#define NO_CHANGE_UNDER_WAY(l)  (NO_OP_COMMITTED(l) && INCLUDES(COMMIT_OF(l), CHANGES_IN(LOG_OF(l))))
#define MAY_CHANGE(l, m)        (role[l] == LEADER && l != m && NO_CHANGE_UNDER_WAY(l))

/* Leader l adds m as a learner, or promotes the learner m to a voter.
 * Code: Membership.change, Membership._check_ready, with_learner, promoted */
ACTION(add_or_promote(l, m),
    WHEN MAY_CHANGE(l, m)
    && !HAS(voters[l], m)
    && !HAS(REMOVED_IN(LOG_OF(l)), m)
) {
    if
    :: HAS(MEMBERS_OF(LOG_OF(l)), m) -> propose_change(l, promotes[m])
    :: else -> propose_change(l, adds[m])
    fi
}

/* Code: Membership.change, Membership._check_ready, Membership._next */
ACTION(remove(l, m), WHEN MAY_CHANGE(l, m) && HAS(MEMBERS_OF(LOG_OF(l)), m)) {
    propose_change(l, removes[m])
}

inline propose_change(l, meaning) {
    mark_change(NEW_ENTRY(l), meaning);
    propose(l);
    voters[l] = VOTERS_OF(LOG_OF(l))
}
