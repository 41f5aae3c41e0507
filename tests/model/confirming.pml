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

/* A read begins on m, which follows the leader of term t and need not have that term on disk. Two deliveries matter.
 * One is at once, as the leader's answer only improves during its term. The other is after a replaced leader, whose log
 * lacks a committed entry, was elected again (answer_late_read).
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
    /* A request without a term skips that second check. It only confirms if removals.py drops the test of the term. */
    IF CONFIRMS(l, m, NO_TERM) THEN check(renewals_precede_elections, !REPLACED(l)) END
}

/* ---- With a probe ---- */

/* Member m waits for probe[m], which is IDLE, RUNNING, or has SUCCEEDED and keeps its index. Until catching_up.pml,
 * assume that m is the leader, whose probe serves the reads and keep-alives of all clients. */
typedef Probe {
    byte in_term;      /* This is the leader's term while the probe runs, and otherwise NO_TERM. */
    byte answers;      /* These members have answered. */
    short index;       /* This is the result of the read: the leader's commit index when the probe began. */
    bool stale_read;   /* Only the check knows this: that index lacked a committed entry. */
    bool late_renewal  /* Only the check knows this: the leader renewed sessions after it was replaced. */
}
Probe probe[MEMBERS];

#define MAY_PROBE(l, m)  (role[l] == LEADER && NO_OP_COMMITTED(l) && PROBE_IDLE(m))

/* Code: Reads.handle_request, Reads.add_confirmation, Reads._start_probe */
ACTION(start_probe(l), WHEN MAY_PROBE(l, l)) {
    open_probe(l, l);
    probe[l].late_renewal = REPLACED(l);
    gather_answers(l)
}

inline open_probe(l, m) {
    probe[m].in_term = term[l];
    probe[m].index = COMMIT_OF(l);
    probe[m].stale_read = !INCLUDES(COMMIT_OF(l), committed)
}

#define ANSWERS(voter, l)  (voter != l && HAS(voters[l], voter) && term[voter] <= term[l] && COUNTS_FOR(voter, l))

/* The probe reaches all voters, which is the worst case, and may do so again later. Answering changes nothing on disk.
 * The leader tallies once a current voter has answered, or if it is the sole voter. It includes the answers of members
 * that it has removed since.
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
