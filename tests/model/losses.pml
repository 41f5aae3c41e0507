/* A faulty disk may lose the end of a member's journal, which holds its log, term and vote. The member notices that at
 * its next start, because a separate file records where the journal ended, with the term and the vote. That record is
 * not synced. So it is EXACT if only the process has restarted, and INEXACT (perhaps too old) if the machine has.
 * A loss that the record is too old to reveal is not modelled.
 *
 * The addition: until the member has caught up, it neither campaigns nor names a term, and these rules hold:
 *
 *                                      with an EXACT record                    with an INEXACT record
 *   it votes for                       its partner, or a candidate whose log   its partner
 *                                      reaches the recorded end
 *   it acknowledges and answers to     any leader                              its partner
 *   it has caught up when it reaches   the recorded end                        the result of a new read
 *
 * A log reaches the recorded end if it is at least as up to date.
 * A partner is the only other member. It belongs to every majority, so it has all committed entries. A vote by an
 * EXACT record is safe because the member could have granted it without the loss, too. With an INEXACT record, the
 * member may have forgotten a term, so it could support a replaced leader. */

/* Each member has this in files that survive a loss. */
byte loss[MEMBERS];           /* This is INTACT, or the kind of record while the member catches up. */
short recorded_end[MEMBERS];  /* This is the end of the log before the loss, according to an EXACT record. */
byte met[MEMBERS];            /* The member has heard from these members, or had them as voters in its log. */
byte ex_partners[MEMBERS];    /* The removal of these members left this one as the only voter. */

byte partner[MEMBERS];        /* This set in memory has the partner, once the member has recognised it. */
short truncated[MEMBERS];     /* These entries return if the journal loses the part that truncated them. */

/* ---- The rules ---- */

/* If c reaches the record, Raft's usual test follows. Otherwise only the partner gets the vote, whatever its log.
 * Code: CatchingUp.admit, admitted_position, SyncObj.__onMessageReceived */
#define REACHES_RECORD(m, c)       (loss[m] == EXACT && UP_TO_DATE(disk_log[c], recorded_end[m]))
#define MAY_VOTE_AFTER_LOSS(m, c)  (REACHES_RECORD(m, c) -> UP_TO_DATE(disk_log[c], disk_log[m]) : IS_PARTNER(m, c))

/* The lost entries may have changed the members, so it is not enough that the log of m has just the two voters:
 *   - m may have removed c and committed alone, which ex_partners reveals.
 *   - A third member may have become a voter, which `met` reveals.
 *   - The removal of a third member may not be committed. Any committed prefix may serve as the commit index of m.
 * Code: _partner, partner_of */
#define IS_PARTNER(m, c)  ( \
    !HAS(ex_partners[m], c) \
    && JUST_TWO(disk_log[m], m, c) \
    && SOME_PREFIX(COMMON(disk_log[m], committed), NO_THIRD_KNOWN, m, c))
#define JUST_TWO(log, m, c)        (VOTERS_OF(log) == PAIR(m, c) && MEMBERS_OF(log) == PAIR(m, c))
#define NO_THIRD_KNOWN(log, m, c)  (JUST_TWO(log, m, c) && INCLUDES(PAIR(m, c), MINUS(met[m], REMOVED_IN(log))))

/* Member m may acknowledge the entries of leader l, and answer its probes.
 * Code: CatchingUp.may_count_for */
#define COUNTS_FOR(m, l)  (loss[m] != INEXACT || HAS(partner[m], l))

/* ---- Losing entries ---- */

/* After a second loss in a row, m keeps the later of the two ends, and an INEXACT record stays INEXACT. */
inline read_record(m, kind) {
    if
    :: kind == EXACT && loss[m] != INEXACT ->
        loss[m] = EXACT;
        IF UP_TO_DATE(disk_log[m], recorded_end[m]) THEN recorded_end[m] = disk_log[m] END
    :: else ->
        loss[m] = INEXACT;
        recorded_end[m] = NONE
    fi
}

/* A candidate has its voters confirm their votes before it leads, so a forgotten vote no longer counts. */
inline forget_term_and_vote(m) {
    term[m] = LAST_TERM(disk_log[m]);
    voted[m] = false;
    EACH_MEMBER(i) { DROP(votes[i], ONLY(m)) }
}

/* The loss may undo a truncation. So m gets what it once had of the log of term t, cut anywhere. It
 * finds a record of the given kind. An INEXACT record is taken at its worst: it reveals the loss, and nothing else.
 * Code: Recovery.__init__, Recovery._compare, JournalEnd.merged, EndFile.read, VoteCount.receive */
ACTION(lose_tail(m, t, kind), WHEN t <= term[m]) {
    d_step {
        restart(m);
        read_record(m, kind);
        disk_log[m] = COMMON(leader_log[t], UNION(disk_log[m], truncated[m]))
    }
    cut_anywhere(disk_log[m]);
    d_step {
        IF kind == INEXACT THEN forget_term_and_vote(m) END;
        DROP(truncated[m], disk_log[m])
    }
}

/* Member m finds that c is the only other member, and from now on COUNTS_FOR it.
 * Code: CatchingUp.may_count_for */
ACTION(recognise_partner(m, c),
    WHEN loss[m] == INEXACT
    && m != c
    && EMPTY(partner[m])
    && IS_PARTNER(m, c)
) {
    partner[m] = ONLY(c)
}

/* ---- What raft.pml records in case of a later loss ---- */

/* Code: CatchingUp.record_voters */
inline record_log_change(m, previous) {
    truncated[m] = MINUS(UNION(truncated[m], previous), disk_log[m]);
    record_met(m, VOTERS_OF(disk_log[m]));
    IF VOTERS_OF(disk_log[m]) == ONLY(m) THEN
        ADD(ex_partners[m], MINUS(VOTERS_OF(previous), ONLY(m)))
    END;
    forget_failed_removals(m)
}

/* If an intact log still has a voter, its removal never took effect. The code checks that at a start,
 * which may come at any time.
 * Code: Recovery.forget_failed_removals */
inline forget_failed_removals(m) {
    IF loss[m] == INTACT THEN DROP(ex_partners[m], VOTERS_OF(disk_log[m])) END
}

/* Leader l has certainly heard from each member without which it would have no majority. */
inline record_needed_voters(l, repliers) {
    EACH_MEMBER(i) {
        IF !MAJORITY(MINUS(repliers, ONLY(i)), voters[l]) THEN record_met(l, ONLY(i)) END
    }
}
