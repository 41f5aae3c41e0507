/* A log is a set of entries, such as {e1, e2, e3}. Its second entry is written {e2}, and the index 2 is {e1, e2}.
 * So INCLUDES(log, index) means that the log has all entries up to that index.
 * The types only give sizes. Everything begins as 0, which is also false and the empty set NONE.
 * A variable without a declaration, such as `entry`, is local to the action or procedure that sets it. */

/* Each member has this on its disk. */
byte term[MEMBERS];
bool voted[MEMBERS];
short disk_log[MEMBERS];

/* Each member has this in memory. */
byte role[MEMBERS];           /* This is FOLLOWER, CANDIDATE or LEADER. */
byte voters[MEMBERS];         /* A candidate or leader counts majorities of this set. */

/* The leader of each term has this in memory. It stays here afterwards, for late messages and for the properties. */
byte leader[TERMS + 1];
short leader_log[TERMS + 1];  /* This includes entries that are not synced. It is empty if nobody was elected. */
short commit[TERMS + 1];      /* This is the commit index. It is empty until the leader's no-op is committed. */

/* These replies were sent. They are cleared once their receiver would ignore them. */
byte votes[MEMBERS];          /* These members have voted for the candidate. */
short acked[MEMBERS];         /* The member has acknowledged these entries to the leaders that created them. */

/* No member knows these facts about the whole run. */
short committed;              /* Some leader has committed these entries. */
byte highest_elected;         /* This is the highest term that has had a leader. */

/* The names of the notation mean what they say. This table is for looking up one that is in doubt.
 *
 *   ONLY(m), PAIR(m, c)                    the sets {m} and {m, c}
 *   HAS(set, m), SIZE(set), EMPTY(set)     whether m is in the set; its size; whether it is empty
 *   UNION(a, b), COMMON(a, b), MINUS(a, b) union, intersection and difference
 *   INCLUDES(a, b)                         whether a has all of b
 *   ADD(a, b), DROP(a, b)                  a = UNION(a, b) and a = MINUS(a, b)
 *   EACH_MEMBER(i), THOSE(TEST, x)         a loop over all members; the set of the members i with TEST(i, x)
 *   QUORUM(voters), MAJORITY(set, voters)  the size of the smallest majority; whether the set has that many voters
 *
 *   OF_TERM(t), NO_OP(t)                   all entries that the leader of term t may ever append; the first of them
 *   FIRST(entries), THROUGH(log, entry)    the earliest of the entries; the log up to and including the entry
 *   LENGTH(log), LAST_TERM(log)            the index and the term of the last entry
 *   UP_TO_DATE(a, b)                       Raft's test that log a is at least as up to date as log b
 *   SOME_PREFIX(log, TEST, m, c)           whether TEST(prefix, m, c) holds for the members of some prefix of the log
 *   cut_anywhere(log)                      shortens the log to any prefix; spin tries them all
 *
 *   VOTERS_OF(log), MEMBERS_OF(log)        the newest configuration in the log, without and with its learners
 *   EVER_VOTERS(log), EVER_MEMBERS(log)    the same, but including the removed members, which are REMOVED_IN(log)
 *   CHANGES_IN(log)                        the entries that change the configuration
 *   CHANGED_SINCE_REMOVAL(log, m)          whether the log has the removal of m, and a later change
 *   mark_change(entry, meaning)            gives the entry the meaning adds[m], promotes[m] or removes[m]
 *   record_met(m, others)                  ADD(met[m], others), except for the initial voters, which m always knows
 *   clear_probe(m), cancel_probes(t)       reset probe[m], or all probes that run in term t (see confirming.pml)
 *   cancel_reads(m)                        resets probe[m], and `request` if m has sent it */
