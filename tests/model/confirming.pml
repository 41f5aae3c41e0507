/* Before a leader answers a read or a session's keep-alive, it needs proof that it was not replaced. In Raft's
 * ReadIndex, a majority must answer a round of heartbeats for that. Such a round is called a probe here.
 *
 * The addition: a follower that forwards a call names its own term in the request. If that is the leader's term, and
 * the two are a majority, no probe is needed, because a later leader would have needed the vote of one of them.
 *
 * Calls change nothing that Raft depends on, so the model only follows those whose success could violate a property. */

#define REPLACED(l)  (term[l] < highest_elected)

/* ---- Without a probe ---- */

/* Leader l needs no probe for a request in which member m has named the term t.
 * Code: Reads.is_confirmed_by, Core.is_quorum */
#define CONFIRMS(l, m, t) ( \
    t == term[l] \
    && NO_OP_COMMITTED(l) \
    && HAS(voters[l], m) \
    && VOTES_OF_THE_TWO(l) >= QUORUM(voters[l]))
/* A removed voter can still be elected (see campaign), and then does not count itself. */
#define VOTES_OF_THE_TWO(l)  (HAS(voters[l], l) -> 2 : 1)

#define MAY_NAME_TERM(m)  (loss[m] == INTACT)

typedef Request {
    byte asker;
    byte named_term;  /* This is NO_TERM unless the request is in flight. */
    short must_see    /* Only the check knows this: the entries that were committed when the read began. */
}
Request request;

/* A read begins on m, which follows the leader of term t and need not have that term on disk. The request arrives at
 * once. If the leader's log lacks a committed entry, so that the leader was replaced, a copy also stays in flight:
 * that leader may be elected again, and answer the copy in a later term.
 * Code: Reads._send_request, Replica.confirming_term, Dispatcher.receive */
ACTION(read(m, t),
    WHEN STILL_LED(t)
    && m != leader[t]
    && term[m] <= t
    && MAY_NAME_TERM(m)
) {
    IF CONFIRMS(leader[t], m, t) THEN check(reads_are_current, INCLUDES(commit[t], committed)) END;
    IF !INCLUDES(leader_log[t], committed) THEN
        request.asker = m;
        request.named_term = t;
        request.must_see = committed
    END
}

/* Code: Dispatcher.receive, Reads.handle_reply */
ACTION(answer_late_read(l),
    WHEN request.named_term != NO_TERM
    && l == leader[request.named_term]
    && role[l] == LEADER
) {
    IF CONFIRMS(l, request.asker, request.named_term) THEN
        check(reads_are_current, INCLUDES(COMMIT_OF(l), request.must_see))
    END
}

/* Leader l renews a session, for a request that m sent at any earlier time. A read needs its proof for the time when it
 * was sent, but a renewal for the time when it arrives, and m may have voted in between. So m checks its term again
 * when the reply arrives, which at worst is at once.
 * Code: KeepAlives._ask, KeepAlives._answer, Engine.confirm */
ACTION(keep_alive(l, m), WHEN role[l] == LEADER && m != l && MAY_NAME_TERM(m)) {
    IF CONFIRMS(l, m, term[l]) && term[m] <= term[l] THEN check(renewals_precede_elections, !REPLACED(l)) END;
    /* A request that names no term skips that second check, so it must never confirm a replaced leader. */
    IF CONFIRMS(l, m, NO_TERM) THEN check(renewals_precede_elections, !REPLACED(l)) END
}

/* ---- With a probe ---- */

/* Member m waits for probe[m]. If m is the leader, the probe serves the reads and keep-alives of all clients.
 * Otherwise it serves a read by which m catches up after a loss (see losses.pml). Until you have read that file, assume
 * that m is the leader, and that COUNTS_FOR is true. A probe is IDLE, RUNNING, or has SUCCEEDED. */
typedef Probe {
    byte in_term;      /* This is the leader's term while the probe runs, and otherwise NO_TERM. */
    byte answers;      /* These members have answered. */
    short index;       /* This is the result of the read: the leader's commit index when the probe began. */
    bool stale_read;   /* Only the check knows this: that index lacked a committed entry. */
    bool late_renewal  /* Only the check knows this: the leader renewed sessions after it was replaced. */
}
Probe probe[MEMBERS];

/* Nobody can be elected without the vote of l. A member that catches up then needs no probe, which it could not answer.
 * Code: Membership.is_irreplaceable */
#define IRREPLACEABLE(l) ( \
    HAS(voters[l], l) && SIZE(voters[l]) <= 2 \
    && NO_CHANGE_UNDER_WAY(l))

/* A member that catches up has told l of its loss, so l forgets what that member has acknowledged.
 * Code: Reads.handle_request, Reads.add_confirmation, Reads._start_probe, HistoryCheck._compare */
ACTION(start_probe(l, m),
    WHEN role[l] == LEADER
    && NO_OP_COMMITTED(l)
    && PROBE_IDLE(m)
    && (m == l || loss[m] == INEXACT)
) {
    probe[m].in_term = term[l];
    probe[m].index = COMMIT_OF(l);
    probe[m].stale_read = !INCLUDES(COMMIT_OF(l), committed);
    probe[m].late_renewal = (m == l && REPLACED(l));
    IF m != l THEN DROP(acked[m], OF_TERM(term[l])) END;
    if
    :: m != l && IRREPLACEABLE(l) -> probe_succeeds(m)
    :: else -> gather_answers(m)
    fi
}

#define ANSWERS(voter, l)  (voter != l && HAS(voters[l], voter) && term[voter] <= term[l] && COUNTS_FOR(voter, l))

/* The probe reaches all voters, which is the worst case, and may do so again later. Answering changes nothing on disk.
 * The leader counts when a voter has answered, and includes the answers of members that it has removed since.
 * Code: Dispatcher._accept_leader, Reads.handle_probe_ack, Reads._finish_probe */
ACTION(gather_answers(m), WHEN PROBE_RUNNING(m)) {
    prober = leader[probe[m].in_term];
    ADD(probe[m].answers, THOSE(ANSWERS, prober));
    own_answer = COMMON(ONLY(prober), voters[prober]);
    counts_now = !EMPTY(COMMON(probe[m].answers, voters[prober])) || voters[prober] == ONLY(prober);
    IF counts_now && SIZE(UNION(probe[m].answers, own_answer)) >= QUORUM(voters[prober]) THEN
        probe_succeeds(m)
    END
}

inline probe_succeeds(m) {
    check(reads_are_current, !probe[m].stale_read);
    check(renewals_precede_elections, !probe[m].late_renewal);
    probe[m].in_term = NO_TERM;
    probe[m].answers = NONE;
    probe[m].late_renewal = false
}
