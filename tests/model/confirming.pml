/* Reads and keep-alives, which need proof that the leader was not replaced.
 *
 * A client's call changes nothing that other actions depend on. So calls need not overlap, and a call is only followed
 * for as long as its success could violate a property. */

/* Sets `allowed` to whether leader l needs no probe for a request in which member m has named the term t.
 * Code: Reads.is_confirmed_by, Core.is_quorum */
inline judge_request(l, m, t) {
    group = (WITHOUT(newest_voters) -> VOTERS_OF(commit[term[l]]) : voters[l]);
    allowed = (term[l] == t || WITHOUT(same_term)) &&
        (commit[term[l]] || WITHOUT(no_op_committed)) &&
        (HAS(group, m) || WITHOUT(asker_votes)) &&
        (2 * (1 + (HAS(group, l) || WITHOUT(leader_votes))) > SIZE(group) || WITHOUT(two_are_a_majority));
    reached_if(allowed && written[term[l]] & changes & ~commit[term[l]], "a request confirms during a change")
}

/* A read begins on member m, which follows the leader of term t and need not have that term on disk. The request is
 * handled at once. It also stays in flight if the leader's log lacks a committed entry. A read that began earlier, or
 * whose request is repeated, must see no more than this one.
 * Code: Reads._send_request, Replica.confirming_term, Dispatcher.receive */
#define NAMES_TERM(m)  (loss[m] == INTACT || WITHOUT(asker_intact))
inline read(m, t) {
    !named_term && LEADS(t) && m != leader[t] && term[m] <= t && NAMES_TERM(m) ->
    judge_request(leader[t], m, t);
    check(reads_are_current, !allowed || SUBSET(committed, commit[t]));
    if :: !SUBSET(committed, written[t]) -> asker = m; named_term = t; must_see = committed :: else fi;
    reached_if(allowed, "read")
}

/* Code: Dispatcher.receive, Reads.handle_reply */
inline answer_late_read(l) {
    named_term && l == leader[named_term] && role[l] == LEADER ->
    judge_request(l, asker, named_term);
    check(reads_are_current, !allowed || SUBSET(must_see, commit[term[l]]));
    reached("answer_late_read")
}

/* Leader l has been replaced, but renews a session. Member m may have sent the request at any earlier time. If it named
 * no term, l must not reply without a probe. If it named the term of l, m may also discard the reply. The reply arrives
 * at once, which is the worst case, as the term of m can only rise while it waits.
 * Code: KeepAlives._ask, KeepAlives._answer, Engine.confirm */
inline keep_alive(l, m) {
    role[l] == LEADER && term[l] < highest_elected && m != l && NAMES_TERM(m) ->
    judge_request(l, m, 0);
    check(renewals_precede_elections, !allowed);
    judge_request(l, m, term[l]);
    check(renewals_precede_elections, !allowed || term[m] > term[l] && !WITHOUT(term_unchanged));
    reached_if(allowed, "keep_alive")
}

/* Leader l starts a probe. If m is l, the probe serves the calls of clients of any member, and is only followed if l
 * has been replaced. Otherwise it serves the read by which m catches up, and m has told l of its loss before. That
 * read needs no answers if l belongs to every majority.
 * Code: Reads.handle_request, Reads.add_confirmation, Reads._start_probe, HistoryCheck._compare,
 * Membership.is_irreplaceable */
#define IRREPLACEABLE(l)  ((HAS(voters[l], l) && SIZE(voters[l]) <= 2 || WITHOUT(one_of_two_voters)) && \
                           (NO_CHANGE_UNDER_WAY(l) || WITHOUT(voters_settled)))
inline start_probe(l, m) {
    role[l] == LEADER && commit[term[l]] && !probe[m].index &&
    (m == l -> !named_term && term[l] < highest_elected : loss[m] == INEXACT) ->
    probe[m].in_term = term[l]; probe[m].index = commit[term[l]]; probe[m].stale = !SUBSET(committed, commit[term[l]]);
    if :: m != l && !WITHOUT(match_forgotten) -> acked[m] = acked[m] & ~OF_TERM(term[l]) :: else fi;
    if
    :: m != l && IRREPLACEABLE(l) ->
        check(reads_are_current, !probe[m].stale);
        probe[m].in_term = 0;
        reached_if(MEMBERS_OF(written[term[l]]) != voters[l], "one of two voters needs no probe despite a learner")
    :: else -> gather_answers(m)
    fi;
    reached("start_probe")
}

/* The probe for which m waits reaches all voters, which is the worst case, and may do so again later. An answer does
 * not wait for a sync, so the term on the voter's disk stays. The leader counts whenever a voter answers, and includes
 * the answers of members that it has removed since.
 * Code: Dispatcher._accept_leader, CatchingUp.may_count_for, Reads.handle_probe_ack, Reads._finish_probe */
#define PROBER(m)  leader[probe[m].in_term]
inline gather_answers(m) {
    probe[m].in_term ->
    group = voters[PROBER(m)];
    for (i : 0 .. MEMBERS - 1) {
        allowed = term[i] <= probe[m].in_term && (COUNTS_FOR(i, PROBER(m)) || WITHOUT(no_probe_answer));
        probe[m].answers = probe[m].answers | (allowed && i != PROBER(m) -> ONLY(i) & group : 0)
    }
    if
    :: (probe[m].answers & group || group == ONLY(PROBER(m))) &&
       2 * (SIZE(probe[m].answers) + HAS(group, PROBER(m))) > SIZE(group) ->
        check(reads_are_current, !probe[m].stale);
        check(renewals_precede_elections, m != PROBER(m));
        probe[m].in_term = 0; probe[m].answers = 0;
        reached("gather_answers")
    :: else -> reached("a probe finds no majority")
    fi
}
