/* This file implements the notation that main.pml and state.pml explain. */

/* An action becomes two procedures, which processes.pml calls: await_f blocks until f may happen, and f is the effect.
 * bounds.pml defines EXPLORE_f. */
#define ACTION(call, guard)  inline await_##call { ((EXPLORE_##call) && (guard)) } inline call
#define WHEN

#define IF    if ::
#define THEN  ->
#define END   :: else fi

/* spin.py defines each CHECK_... as 0 or 1.
 * The search stops at the end of the violating step, so that a counterexample describes that step in full. */
#define check(property, holds) \
    if :: CHECK_##property && !(holds) -> violated = true; printf("violates: "); printf(#property); printf("\n") \
    :: else fi
hidden byte violated;

/* These variables are only valid within one step, and are no part of the state. */
hidden int i, earlier, later, entry, old_log, prober, own_answer, counts_now;

#define FOLLOWER   0
#define CANDIDATE  1
#define LEADER     2

#define INTACT   0
#define EXACT    1
#define INEXACT  2

#define NO_TERM    0
#define MAX(a, b)  ((a) > (b) -> (a) : (b))

/* Sets are bit masks. SIZE counts five bits: it moves each into a hexadecimal digit of its own, and adds the digits. */
#define NONE            0
#define ONLY(m)         (1 << (m))
#define PAIR(m, c)      (ONLY(m) | ONLY(c))
#define HAS(set, m)     (((set) >> (m)) & 1)
#define SIZE(set)       (((((set) & 31) * 33825) & 69905) % 15)
#define EMPTY(set)      ((set) == 0)
#define UNION(a, b)     ((a) | (b))
#define COMMON(a, b)    ((a) & (b))
#define MINUS(a, b)     ((a) & ~(b))
#define INCLUDES(a, b)  EMPTY(MINUS(b, a))
#define ADD(a, b)       a = UNION(a, b)
#define DROP(a, b)      a = MINUS(a, b)
#define QUORUM(all)          (SIZE(all) / 2 + 1)
#define MAJORITY(some, all)  (SIZE(COMMON(some, all)) >= QUORUM(all))
#define EACH_MEMBER(m)       for (m : 0 .. MEMBERS - 1)
#define BIT(m, TEST, x)      ((m < MEMBERS && TEST(m % MEMBERS, x)) << m)
#define THOSE(TEST, x)       (BIT(0, TEST, x) | BIT(1, TEST, x) | BIT(2, TEST, x) | BIT(3, TEST, x) | BIT(4, TEST, x))

/* Each term has four bits of a log, one for each entry that its leader may append, and later terms have higher bits.
 * For example, 0x103 has two entries of term 1 and one of term 3. A term has one leader, so two logs with the same last
 * entry are equal. Therefore the log with the higher number is more up to date. */
#define NO_OP(t)             ((1 << (4 * (t))) >> 4)
#define OF_TERM(t)           (15 * NO_OP(t))
#define FIRST(entries)       ((entries) & -(entries))
#define THROUGH(log, entry)  ((log) & (2 * (entry) - 1))
#define LAST_TERM(log)       ((log >= NO_OP(1)) + (log >= NO_OP(2)) + (log >= NO_OP(3)))
#define LENGTH(log)          (SIZE(log) + SIZE(log >> 5) + SIZE(log >> 10))
#define UP_TO_DATE(a, b)     ((a) >= (b))

inline cut_anywhere(log) {
    do
    :: d_step {
        !EMPTY(log) ->
        entry = NO_OP(TERMS + 1);
        do :: log & entry -> break :: else -> entry = entry >> 1 od;
        DROP(log, entry)
       }
    :: break
    od;
    skip
}

/* These entries add a member as a learner, promote it, and remove it. The configuration of a log follows from them. */
short adds[5], promotes[5], removes[5], changes;
#define mark_change(entry, meaning)  ADD(meaning, entry); ADD(changes, entry)
#if CHANGES
#define WHO(log, by)  (((log & by[0]) > 0) + 2 * ((log & by[1]) > 0) + 4 * ((log & by[2]) > 0) \
                       + 8 * ((log & by[3]) > 0) + 16 * ((log & by[4]) > 0))
#else
#define WHO(log, by)  NONE
#endif
#define FIRST_VOTERS       (ONLY(VOTERS) - 1)
#define EVER_VOTERS(log)   (FIRST_VOTERS | WHO(log, promotes))
#define EVER_MEMBERS(log)  ((ONLY(VOTERS + LEARNERS) - 1) | WHO(log, adds))
#define REMOVED_IN(log)    WHO(log, removes)
#define VOTERS_OF(log)     MINUS(EVER_VOTERS(log), REMOVED_IN(log))
#define MEMBERS_OF(log)    MINUS(EVER_MEMBERS(log), REMOVED_IN(log))
#define CHANGES_IN(log)    COMMON(log, changes)

/* The bit of a later entry is worth at least twice that of the removal, and all earlier bits together are worth less
 * than the removal's. */
#define CHANGED_SINCE_REMOVAL(log, m)  (log & removes[m] && CHANGES_IN(log) > 2 * (log & removes[m]))

/* The prefixes of a log with two changes have three configurations. */
#define SOME_PREFIX(log, TEST, m, c)  (TEST(NONE, m, c) || TEST(FIRST(CHANGES_IN(log)), m, c) || TEST(log, m, c))
#if CHANGES > 2 && LOSSES
#error "SOME_PREFIX needs another case for each change beyond the second."
#endif

#define PROBE_IDLE(m)       EMPTY(probe[m].index)
#define PROBE_RUNNING(m)    (probe[m].in_term != NO_TERM)
#define PROBE_SUCCEEDED(m)  (!PROBE_IDLE(m) && !PROBE_RUNNING(m))

inline clear_probe(m) {
    probe[m].in_term = NO_TERM;
    probe[m].answers = NONE;
    probe[m].index = NONE;
    probe[m].stale_read = false;
    probe[m].late_renewal = false
}

inline cancel_probes(t) {
    EACH_MEMBER(i) {
        if :: probe[i].in_term == t -> clear_probe(i) :: else fi
    }
}

inline cancel_reads(m) {
    clear_probe(m);
    if
    :: request.asker == m ->
        request.asker = 0;
        request.named_term = NO_TERM;
        request.must_see = NONE
    :: else
    fi
}
