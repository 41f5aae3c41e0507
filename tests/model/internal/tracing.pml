/* This file describes steps, and reports which situations a search has reached. It changes no state.
 *
 * For each action f, trace_f runs just before the effect. printf only prints when a counterexample is replayed, and
 * counterexample.py then spells out each <log ...> and <set ...>. */

/* This prints a text the first time that a search gets here. The tests require that each text is printed. */
#define reached(text)  c_code { static int seen; if (!seen) { seen = 1; puts("reached: " text); } }
#define reached_if(condition, text)  if :: (condition) -> reached(text) :: else fi

inline trace_campaign(m, t) {
    printf("say: m%d campaigns for term %d.\n", m, t);
    reached("campaign")
}

inline trace_vote(m, c) {
    printf("say: m%d votes for m%d in term %d.\n", m, c, term[c]);
    reached_if(role[m] == LEADER && disk_log[c] == LOG_OF(m), "a leader votes for the target of a transfer");
    if
    :: loss[m] == INTACT
    :: loss[m] == EXACT && UP_TO_DATE(disk_log[c], recorded_end[m]) ->
        reached_if(!UP_TO_DATE(disk_log[m], recorded_end[m]), "a member votes by its exact record")
    :: else ->
        reached_if(!UP_TO_DATE(disk_log[c], disk_log[m]), "a member votes for a partner whose log is behind its own");
        reached_if(VOTERS == 3, "a member votes for its partner after the third member was removed")
    fi;
    reached("vote")
}

inline trace_election(c) {
    if
    :: role[c] == LEADER ->
        printf("say: m%d leads with the log <log %d>. Committed so far: <log %d>.\n", c, LOG_OF(c), committed);
        reached_if(!HAS(voters[c], c), "a removed member is elected")
    :: role[c] != LEADER && violated ->
        printf("say: m%d wins, but m%d has already won this term.\n", c, leader[term[c]])
    :: else
    fi
}

inline trace_restart(m) {
    printf("say: m%d restarts.\n", m);
    reached("restart")
}

inline trace_propose(l) {
    printf("say: m%d appends the write <log %d>.\n", l, NEW_ENTRY(l));
    reached("propose")
}

inline trace_append_entries(m, t) {
    if
    :: EMPTY(MISSING(m, t)) -> printf("say: m%d acknowledges <log %d> to m%d.\n", m, UNACKNOWLEDGED(m, t), leader[t])
    :: else ->
        entry = FIRST(MISSING(m, t));
        printf("say: m%d syncs <log %d> from the log of m%d in term %d,\n", m, entry, leader[t], t);
        printf("say: and now has <log %d>.\n", THROUGH(leader_log[t], entry));
        reached_if(!INCLUDES(leader_log[t], disk_log[m]), "a follower truncates its log");
        reached_if(!INCLUDES(leader_log[t], CHANGES_IN(disk_log[m])), "a change of the members is undone");
        reached_if(!STILL_LED(t), "an entry arrives after its leader has stepped down")
    fi;
    reached("append_entries")
}

inline trace_advance_commit(l) {
    entry = NEXT_TO_COMMIT(l);
    printf("say: m%d commits up to <log %d>, acknowledged by <set %d>.\n", l, entry, THOSE(HAS_ACKED, entry));
    reached_if(!HAS_ACKED(l, entry), "an entry is committed before its leader has synced it");
    reached_if(REPLACED(l), "a replaced leader commits by late acknowledgements");
    reached("advance_commit")
}

inline trace_add_or_promote(l, m) {
    if
    :: HAS(MEMBERS_OF(LOG_OF(l)), m) ->
        printf("say: m%d appends <log %d>, which promotes m%d.\n", l, NEW_ENTRY(l), m);
        reached("a learner is promoted")
    :: else ->
        printf("say: m%d appends <log %d>, which adds m%d as a learner.\n", l, NEW_ENTRY(l), m);
        reached("a learner is added")
    fi;
    reached("add_or_promote")
}

inline trace_remove(l, m) {
    printf("say: m%d appends <log %d>, which removes m%d.\n", l, NEW_ENTRY(l), m);
    reached("remove")
}

inline trace_confirmation(l) {
    printf("say: m%d, with the voters <set %d>, answers without a probe.\n", l, voters[l]);
    reached_if(!INCLUDES(COMMIT_OF(l), CHANGES_IN(LOG_OF(l))), "a request confirms during a change")
}

inline trace_result(l, needed) {
    printf("say: The read gets <log %d>, and must see <log %d>.\n", COMMIT_OF(l), needed)
}

inline trace_read(m, t) {
    printf("say: m%d sends a read to m%d, and names term %d.\n", m, leader[t], t);
    if
    :: CONFIRMS(leader[t], m, t) ->
        trace_confirmation(leader[t]);
        trace_result(leader[t], committed);
        reached("read")
    :: else
    fi
}

inline trace_answer_late_read(l) {
    printf("say: The delayed read of m%d reaches m%d.\n", request.asker, l);
    if
    :: CONFIRMS(l, request.asker, request.named_term) ->
        trace_confirmation(l);
        trace_result(l, request.must_see)
    :: else
    fi;
    reached("answer_late_read")
}

inline trace_keep_alive(l, m) {
    printf("say: m%d renews a session in term %d for m%d, which is in term %d.\n", l, term[l], m, term[m]);
    printf("say: Term %d has already elected a leader.\n", highest_elected);
    if :: CONFIRMS(l, m, term[l]) -> trace_confirmation(l); reached("keep_alive") :: else fi
}

inline trace_open_probe(l, m) {
    printf("say: m%d starts a probe in term %d for a read on m%d.\n", l, term[l], m);
    printf("say: The read would get <log %d>, and must see <log %d>.\n", COMMIT_OF(l), committed)
}

inline trace_start_probe(l) {
    trace_open_probe(l, l);
    reached("start_probe")
}

inline trace_start_catch_up_read(l, m) {
    trace_open_probe(l, m);
    reached("start_catch_up_read")
}

inline trace_new_probe(l, m) {
    if
    :: IRREPLACEABLE(l) ->
        printf("say: m%d takes itself for irreplaceable, so the probe succeeds without answers.\n", l);
        reached_if(MEMBERS_OF(LOG_OF(l)) != voters[l], "one of two voters needs no probe despite a learner")
    :: else -> trace_answers(m)
    fi
}

inline trace_gather_answers(m) {
    printf("say: m%d repeats the probe for the read on m%d.\n", leader[probe[m].in_term], m)
}

/* This runs directly after gather_answers, which has set `prober`. */
inline trace_answers(m) {
    printf("say: The probe is answered by <set %d>,\n", THOSE(ANSWERS, prober));
    if
    :: probe[m].in_term == NO_TERM -> printf("say: and succeeds.\n"); reached("gather_answers")
    :: else -> printf("say: and has no majority.\n"); reached("a probe finds no majority")
    fi
}

inline trace_lose_tail(m, t, kind) {
    if
    :: kind == EXACT -> printf("say: m%d loses the end of its journal, and finds an exact record.\n", m)
    :: else -> printf("say: m%d loses the end of its journal, and finds an inexact record.\n", m)
    fi;
    reached_if(loss[m] != INTACT, "a member has a second loss before it has caught up");
    reached_if(COMMON(leader_log[t], truncated[m]), "a loss brings truncated entries back");
    reached("lose_tail")
}

inline trace_remains(m) {
    printf("say: It restarts in term %d with the log <log %d>.\n", term[m], disk_log[m])
}

inline trace_recognise_partner(m, c) {
    printf("say: m%d takes m%d for the only other member.\n", m, c);
    reached("recognise_partner")
}

inline trace_catch_up(m) {
    printf("say: m%d finishes catching up.\n", m);
    reached_if(loss[m] == INEXACT && partner[m], "a member catches up by a read from its partner");
    reached_if(loss[m] == INEXACT && !partner[m], "a member catches up by a read that it does not confirm");
    reached("catch_up")
}
