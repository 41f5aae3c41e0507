/* An INEXACT record does not say how far its member must catch up, so the member learns that by a read. */

/* Nobody can be elected without the vote of l. The read then needs no answers, which its member may be unable to give.
 * Code: Membership.is_irreplaceable */
#define IRREPLACEABLE(l)  (HAS(voters[l], l) && SIZE(voters[l]) <= 2 && NO_CHANGE_UNDER_WAY(l))

/* Member m has told leader l of its loss, so l forgets what m has acknowledged.
 * Code: Reads.handle_request, Reads._start_probe, HistoryCheck._compare */
ACTION(start_catch_up_read(l, m), WHEN m != l && loss[m] == INEXACT && MAY_PROBE(l, m)) {
    DROP(acked[m], OF_TERM(term[l]));
    open_probe(l, m);
    if
    :: IRREPLACEABLE(l) -> probe_succeeds(m)
    :: else -> gather_answers(m)
    fi
}

#define COMPLETED_READ(m)  (PROBE_SUCCEEDED(m) && INCLUDES(disk_log[m], probe[m].index))

/* Code: CatchingUp.tick, CatchingUp._end, Reads.release */
ACTION(catch_up(m),
    WHEN loss[m] != INTACT
    && UP_TO_DATE(disk_log[m], recorded_end[m])
    && (loss[m] == EXACT || COMPLETED_READ(m))
) {
    loss[m] = INTACT;
    recorded_end[m] = NONE;
    partner[m] = NONE;
    clear_probe(m);
    forget_failed_removals(m)
}
