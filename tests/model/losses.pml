/* A member loses the end of its journal, notices that at its next start, and catches up. */

/* The log goes back to any prefix of a log that m once had. An exact record restores the term and the vote. An inexact
 * record is taken at its worst: it reveals the loss, but has nothing beyond the remaining log. The commit index is
 * recorded late, so it is lost too.
 * Code: Recovery.__init__, Recovery._compare, JournalEnd.merged, EndFile.read, VoteCount.receive */
inline lose_tail(m, t, kind) {
    d_step {
        MAY_LOSE(m) && (RECORDS & kind) && t <= term[m] ->
        reached_if(loss[m] != INTACT, "a member has a second loss before it has caught up");
        restart(m); losses++;
        loss[m] = (loss[m] == INEXACT && !WITHOUT(merged_exactness) -> INEXACT : kind);
        if
        :: loss[m] == INEXACT -> lost_position[m] = 0
        :: loss[m] == EXACT && (stored[m] > lost_position[m] || WITHOUT(merged_position)) ->
            lost_position[m] = stored[m]
        :: else
        fi;
        reached_if(written[t] & truncated[m], "a loss brings truncated entries back");
        stored[m] = written[t] & (stored[m] | truncated[m])
    }
    do
    :: d_step {
        stored[m] ->
        entry = NO_OP(TERMS + 1);
        do :: stored[m] & entry -> break :: else -> entry = entry >> 1 od;
        stored[m] = stored[m] & ~entry
       }
    :: break
    od;
    d_step {
        if :: kind == INEXACT || WITHOUT(term_restored) -> term[m] = LAST_TERM(stored[m]) :: else fi;
        if :: kind == INEXACT || WITHOUT(vote_restored) -> voted[m] = false :: else fi;
        for (i : 0 .. MEMBERS - 1) {
            truncated[i] = (MAY_LOSE(i) -> truncated[i] & ~stored[i] : 0);
            /* A candidate that still lacks a majority will ask for confirmation, and accept none from a new process.
             * With an exact record the vote stays, as the new process could repeat a vote that got lost. */
            votes[i] = votes[i] & ~(kind == INEXACT && !WITHOUT(votes_confirmed) -> ONLY(m) : 0)
        }
        printf("lose_tail(%d): log %x, term %d, loss %d\n", m, stored[m], term[m], loss[m]);
        reached("lose_tail")
    }
}

/* Sets `paired` to whether m takes c for the only other member. The commit index that m knows may be anywhere in the
 * committed part of its log, so each such prefix is tried.
 * Code: _partner, partner_of */
#define JUST_GROUP(log)  (VOTERS_OF(log) == group && (MEMBERS_OF(log) == group || WITHOUT(no_learner)))
inline judge_partner(m, c) {
    group = ONLY(m) | ONLY(c);
    paired = WITHOUT(only_two);
    if
    :: (JUST_GROUP(stored[m]) || WITHOUT(two_in_newest_set)) && !HAS(removed[m], c) ->
        for (j : 0 .. 4 * TERMS) {
            known = (WITHOUT(two_in_committed_set) -> stored[m] : stored[m] & committed & (ONLY(j) - 1));
            paired = paired ||
                JUST_GROUP(known) && (SUBSET(met[m], group | WHO(known, removes)) || WITHOUT(no_third_met))
        }
    :: else
    fi
}

/* Sets `allowed` to whether the log of candidate c is good enough for the vote of m.
 * Code: CatchingUp.admit, admitted_position, SyncObj.__onMessageReceived */
#define REACHES(a, b)  (WITHOUT(terms_compared) -> LENGTH(a) >= LENGTH(b) : a >= b)
inline judge_candidate(m, c) {
    if
    :: loss[m] == INTACT -> allowed = stored[c] >= stored[m]
    :: (loss[m] == EXACT || loss[m] == INEXACT && WITHOUT(record_exact)) &&
       (REACHES(stored[c], lost_position[m]) || WITHOUT(record_reached)) ->
        allowed = stored[c] >= stored[m] || WITHOUT(own_log_reached);
        reached_if(allowed && stored[m] < lost_position[m], "a member votes by its exact record")
    :: else ->
        judge_partner(m, c);
        allowed = paired;
        reached_if(allowed && stored[c] < stored[m], "a member votes for a partner whose log is behind its own");
        reached_if(allowed && VOTERS == 3, "a member votes for its partner after the third member was removed")
    fi
}

/* Code: CatchingUp.may_count_for */
inline find_partner(m, c) {
    loss[m] == INEXACT && m != c && !partner[m] ->
    judge_partner(m, c);
    if :: paired -> partner[m] = ONLY(c); reached("find_partner") :: else fi
}

/* Code: CatchingUp.tick, CatchingUp._end, Reads.release */
#define HAS_READ(m)  (probe[m].index && !probe[m].in_term && SUBSET(probe[m].index, stored[m]))
inline catch_up(m) {
    loss[m] != INTACT && (stored[m] >= lost_position[m] || WITHOUT(caught_up_to_record)) &&
    (loss[m] == EXACT || HAS_READ(m) || WITHOUT(caught_up_by_read)) ->
    reached_if(loss[m] == INEXACT && partner[m], "a member catches up by a read from its partner");
    reached_if(loss[m] == INEXACT && !partner[m], "a member catches up by a read that it does not confirm");
    loss[m] = INTACT; lost_position[m] = 0; partner[m] = 0; clear_probe(m); record_removals(m, 0);
    reached("catch_up")
}
