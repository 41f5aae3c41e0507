/* This file keeps a search within the bounds from searches.py, such as TERMS, and has the shortcuts that save states.
 * An action f only happens if EXPLORE_f holds besides its own condition. */

byte highest_term, writes, losses;

#define MAY_LOSE(m)  (HAS(DAMAGED, m) && losses < LOSSES)

/* No term is skipped. By symmetry, member 0 campaigns first. */
#define EXPLORE_campaign(m, t)         t <= highest_term + 1 && (highest_term == 0 -> m == 0 : HAS(CANDIDATES, m))
#define EXPLORE_propose(l)             writes < WRITES
#define EXPLORE_add_or_promote(l, m)   HAS(CHANGED, m) && LENGTH(changes) < CHANGES
#define EXPLORE_remove(l, m)           EXPLORE_add_or_promote(l, m) && SIZE(MINUS(voters[l], ONLY(m))) >= 2 - SOLE_VOTER
#define EXPLORE_lose_tail(m, t, kind)  MAY_LOSE(m) && (RECORDS & kind)

/* Calls of clients don't affect each other, so they need not overlap. A read that began earlier, or whose request is
 * repeated, must see no more than a new one. Only a replaced leader can do harm by a keep-alive or its own probe. */
#define EXPLORE_read(m, t)         request.named_term == NO_TERM
#define EXPLORE_keep_alive(l, m)   REPLACED(l)
#define EXPLORE_start_probe(l)     request.named_term == NO_TERM && REPLACED(l)

#define EXPLORE_vote(m, c)                 true
#define EXPLORE_restart(m)                 true
#define EXPLORE_append_entries(m, t)       true
#define EXPLORE_advance_commit(l)          true
#define EXPLORE_answer_late_read(l)        true
#define EXPLORE_gather_answers(m)          true
#define EXPLORE_recognise_partner(m, c)    true
#define EXPLORE_start_catch_up_read(l, m)  true
#define EXPLORE_catch_up(m)                true

/* The set only matters after a loss. Initial voters are left out, as every log names them until they are removed.
 * Code: FolderCheck.admits, CatchingUp.record_voters */
inline record_met(m, others) {
    ADD(met[m], (LOSSES > 0 && HAS(DAMAGED, m) -> MINUS(others, FIRST_VOTERS) : NONE))
}

/* Truncated entries only matter to a member that may still have a loss. Any other intact member also needs no vote once
 * it has the no-op of its term, because its log alone keeps it from voting again. A mistake in the rules can make
 * that untrue, and the member then seems to vote twice. So FULL_STATE disables this shortcut. */
inline forget_needless_state(m) {
    if
    :: !FULL_STATE && !MAY_LOSE(m) ->
        truncated[m] = NONE;
        voted[m] = voted[m] && !(INCLUDES(disk_log[m], NO_OP(term[m])) && loss[m] == INTACT)
    :: else
    fi
}

/* A search with SETTLED skips the first election. Member 0 leads, and all members have its committed no-op. */
inline finish_campaign(t) {
    if
    :: SETTLED && highest_term == 0 ->
        become_leader(0);
        commit[1] = NO_OP(1);
        committed = NO_OP(1);
        for (i : 0 .. VOTERS + LEARNERS - 1) {
            term[i] = 1;
            disk_log[i] = NO_OP(1);
            voted[i] = true;
            forget_needless_state(i)
        }
        printf("say: The search is settled, so all members vote for it and have its committed no-op.\n")
    :: else
    fi;
    highest_term = MAX(highest_term, t)
}

inline count_loss() {
    losses++;
    EACH_MEMBER(i) { truncated[i] = (MAY_LOSE(i) -> truncated[i] : NONE) }
}
