/* Elections, replication, changes of the members, and restarts. */

#define MAY_LOSE(m)  (HAS(LOSERS, m) && losses < LOSSES)

/* Code: FolderCheck.admits, CatchingUp.record_voters */
inline meet(m, others) {
    met[m] = met[m] | (LOSSES > 0 && HAS(LOSERS, m) -> (others) & ~FIRST_VOTERS : 0)
}

/* The log of m has changed, and had the voters `previous`. Stale files go at once, as m may restart at any time.
 * Code: CatchingUp.record_voters, Recovery.forget_failed_removals */
inline record_removals(m, previous) {
    removed[m] = removed[m] | (VOTERS_OF(stored[m]) == ONLY(m) && !WITHOUT(removal_recorded) -> previous : 0);
    removed[m] = removed[m] & ~(loss[m] == INTACT -> VOTERS_OF(stored[m]) : ONLY(m))
}

inline clear_probe(m) {
    probe[m].in_term = 0; probe[m].answers = 0; probe[m].index = 0; probe[m].stale = false
}

inline clear_request() {
    asker = 0; named_term = 0; must_see = 0
}

/* Code: Core._step_down, Replica.leadership_ends */
inline step_down(m) {
    if
    :: role[m] == LEADER ->
        for (i : 0 .. MEMBERS - 1) {
            acked[i] = acked[i] & ~OF_TERM(term[m]);
            if :: probe[i].in_term == term[m] -> clear_probe(i) :: else fi
        }
    :: else
    fi;
    role[m] = FOLLOWER; voters[m] = 0; votes[m] = 0
}

/* Code: Dispatcher._note_term, Core.follow_term */
inline note_term(m, t) {
    if :: t > term[m] -> step_down(m); term[m] = t; voted[m] = false :: else fi
}

/* Each leader must have all entries that the leaders of earlier terms commit, even after its election. */
inline check_commits() {
    for (i : 2 .. TERMS) {
        for (j : 1 .. i - 1) { check(commits_survive, !written[i] || SUBSET(commit[j], written[i])) }
    }
}

/* Candidate c wins as soon as enough votes are sent: a late win looks like a leader that does nothing for a while.
 * The code also waits for the voters' confirmations. In the worst case these are sent at once, so they are no step.
 * Code: VoteCount.handle_vote, VoteCount._confirm, Core.is_quorum, SyncObj.__onBecomeLeader */
inline count_votes(c) {
    if
    :: MAJORITY(votes[c] | ONLY(c), voters[c]) ->
        check(one_leader_per_term, !written[term[c]]);
        if :: !written[term[c]] -> lead(c) :: else fi
    :: else
    fi
}

inline lead(c) {
    meet(c, votes[c]);
    role[c] = LEADER; votes[c] = 0;
    leader[term[c]] = c; written[term[c]] = stored[c] | NO_OP(term[c]);
    highest_elected = (term[c] > highest_elected -> term[c] : highest_elected);
    check_commits();
    reached_if(!HAS(voters[c], c), "a removed member is elected")
}

/* A search with SETTLED skips the first election. Member 0 leads, and all members have its committed no-op. */
inline settle() {
    lead(0); commit[1] = NO_OP(1); committed = NO_OP(1);
    for (i : 0 .. VOTERS + LEARNERS - 1) { term[i] = 1; stored[i] = NO_OP(1); voted[i] = MAY_LOSE(i) }
}

/* Member m steps down or restarts if it leads, hears of term t - 1 if it must, and campaigns for term t. It may do so
 * at any time, which covers both a timeout and a transfer of leadership. A removed voter may campaign, as it may not
 * know that its removal is committed. It does know that once it has a later change of the members, which arrives and is
 * synced together with such a commit index. By symmetry, member 0 campaigns first.
 * Code: SyncObj._onTick, Elections.may_campaign, Elections.handle_timeout_now, Replica._apply_member_set */
#define KNOWS_REMOVAL(m)  (stored[m] & removes[m] && (stored[m] & changes) > 2 * (stored[m] & removes[m]))
inline campaign(m, t) {
    term[m] < t && t <= highest_term + 1 && (highest_term == 0 -> m == 0 : HAS(CANDIDATES, m)) &&
    HAS(EVER_VOTERS(stored[m]), m) && !KNOWS_REMOVAL(m) && (loss[m] == INTACT || WITHOUT(no_campaign)) ->
    note_term(m, t);
    voted[m] = true; role[m] = CANDIDATE; voters[m] = VOTERS_OF(stored[m]);
    highest_term = (t > highest_term -> t : highest_term);
    if :: SETTLED && t == 1 && !written[1] -> settle() :: else -> count_votes(m) fi;
    reached("campaign")
}

/* Member m handles the request of candidate c. As in a transfer, it does so even if it has a working leader.
 * Code: Dispatcher._handle_vote_request, SyncObj.__onMessageReceived */
inline vote(m, c) {
    role[c] == CANDIDATE && HAS(voters[c], m) &&
    (term[m] < term[c] || term[m] == term[c] && !voted[m]) ->
    judge_candidate(m, c);
    if
    :: allowed ->
        reached_if(role[m] == LEADER && stored[c] == written[term[m]], "a leader votes for the target of a transfer");
        note_term(m, term[c]); meet(m, ONLY(c));
        voted[m] = true; votes[c] = votes[c] | ONLY(m);
        count_votes(c);
        reached("vote")
    :: else
    fi
}

inline append(l) {
    entry = LOWEST(OF_TERM(term[l]) & ~written[term[l]]);
    assert(entry);
    written[term[l]] = written[term[l]] | entry
}

/* Code: Core.append */
inline propose(l) {
    role[l] == LEADER && writes < WRITES ->
    writes++; append(l);
    reached("propose")
}

#define NO_CHANGE_UNDER_WAY(l)  (commit[term[l]] && SUBSET(written[term[l]] & changes, commit[term[l]]))
#define MAY_CHANGE(l, m)  (role[l] == LEADER && l != m && HAS(CHANGED, m) && LENGTH(changes) < CHANGES && \
                           NO_CHANGE_UNDER_WAY(l))
inline append_change(l, entries) {
    append(l);
    entries = entries | entry; changes = changes | entry; voters[l] = VOTERS_OF(written[term[l]])
}

/* Code: Membership.change, Membership._check_ready, with_learner, promoted */
inline add_or_promote(l, m) {
    MAY_CHANGE(l, m) && !HAS(voters[l], m) && !(written[term[l]] & removes[m]) ->
    if
    :: HAS(EVER_MEMBERS(written[term[l]]), m) -> append_change(l, promotes[m]); reached("a learner is promoted")
    :: else -> append_change(l, adds[m]); reached("a learner is added")
    fi;
    reached("add_or_promote")
}

/* Only a search with SOLE_VOTER lets the voters shrink to one.
 * Code: Membership.change, Membership._check_ready, Membership._next */
inline remove(l, m) {
    MAY_CHANGE(l, m) && HAS(MEMBERS_OF(written[term[l]]), m) && SIZE(voters[l] & ~ONLY(m)) >= 2 - SOLE_VOTER ->
    append_change(l, removes[m]);
    reached("remove")
}

/* Member m syncs the first entry that it lacks of the log of term t, and acknowledges what it has. That term's leader
 * may be long gone. A leader syncs its own log by this action too, so followers can be ahead of its disk.
 * Code: Dispatcher._handle_append, Dispatcher._handle_entries, Dispatcher.acknowledge, CatchingUp.may_count_for,
 * Durability.hold */
#define COUNTS_FOR(m, l)  (loss[m] != INEXACT || HAS(partner[m], l))
#define LEADS(t)          (role[leader[t]] == LEADER && term[leader[t]] == t)
#define TO_ACKNOWLEDGE(m, t)  (LEADS(t) && (COUNTS_FOR(m, leader[t]) || WITHOUT(no_acknowledgement)) \
                               -> stored[m] & OF_TERM(t) & ~commit[t] & ~acked[m] : 0)
inline store(m, t) {
    term[m] <= t && (written[t] & ~stored[m] || TO_ACKNOWLEDGE(m, t)) &&
    (m != leader[t] || LEADS(t)) && HAS(EVER_MEMBERS(written[t]), m) ->
    note_term(m, t); meet(m, ONLY(leader[t]));
    if :: role[m] == CANDIDATE -> step_down(m) :: else fi;
    entry = LOWEST(written[t] & ~stored[m]);
    if
    :: entry ->
        reached_if(stored[m] & ~written[t], "a follower truncates its log");
        reached_if(stored[m] & ~written[t] & changes, "a change of the members is undone");
        reached_if(!LEADS(t), "an entry arrives after its leader has stepped down");
        truncated[m] = (MAY_LOSE(m) -> (truncated[m] | stored[m]) & ~THROUGH(written[t], entry) : 0);
        group = VOTERS_OF(stored[m]);
        stored[m] = THROUGH(written[t], entry);
        record_removals(m, group);
        meet(m, (WITHOUT(voters_recorded) -> 0 : VOTERS_OF(stored[m])))
    :: else
    fi;
    acked[m] = acked[m] | TO_ACKNOWLEDGE(m, t);
    /* Now the log alone keeps m from voting in this term, so forgetting the vote saves states. */
    voted[m] = voted[m] && !(stored[m] & NO_OP(t) && loss[m] == INTACT && !MAY_LOSE(m));
    reached("store")
}

/* Leader l commits the next entry of its own term. It has certainly met the members whose replies it needs for that.
 * Code: Replication.handle_ack, Replication.quorum_index, Replica.quorum_index, SyncObj._onTick */
inline advance_commit(l) {
    role[l] == LEADER && commit[term[l]] != written[term[l]] &&
    (voters[l] != ONLY(l) || SUBSET(written[term[l]] & changes, stored[l]) || WITHOUT(removal_synced)) ->
    entry = LOWEST(OF_TERM(term[l]) & ~commit[term[l]]);
    group = 0;
    for (i : 0 .. MEMBERS - 1) { group = group | (acked[i] & entry -> ONLY(i) : 0) }
    if
    :: MAJORITY(group, voters[l]) ->
        commit[term[l]] = THROUGH(written[term[l]], entry); committed = committed | commit[term[l]];
        for (i : 0 .. MEMBERS - 1) {
            acked[i] = acked[i] & ~entry;
            if :: !MAJORITY(group & ~ONLY(i), voters[l]) -> meet(l, ONLY(i)) :: else fi
        }
        check_commits();
        reached_if(!HAS(group, l), "an entry is committed before its leader has synced it");
        reached_if(term[l] < highest_elected, "a replaced leader commits by late acknowledgements");
        reached("advance_commit")
    :: else
    fi
}

/* A restart loses all that is not synced. It enables nothing that a member could not do after staying idle, so only
 * searches with RESTARTS have it as a step of its own.
 * Code: Replica.recover, Reads.stop */
inline restart(m) {
    step_down(m); clear_probe(m); partner[m] = 0;
    if :: asker == m -> clear_request() :: else fi;
    reached("restart")
}
