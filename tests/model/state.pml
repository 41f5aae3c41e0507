/* The state of the model, and the notation for it. Read main.pml first. */

/* Sets are bit masks. */
#define ONLY(m)        (1 << (m))
#define HAS(set, m)    (((set) >> (m)) & 1)
#define SUBSET(a, b)   (((a) & ~(b)) == 0)
#define LOWEST(set)    ((set) & -(set))
#define SIZE(members)  (HAS(members, 0) + HAS(members, 1) + HAS(members, 2) + HAS(members, 3) + HAS(members, 4))
#define MAJORITY(some, all)  (2 * SIZE((some) & (all)) > SIZE(all))

/* A log is a set of entries. Each term has four bits, one for each entry that its leader may append, and later terms
 * have higher bits. For example, 0x103 has two entries of term 1 and one of term 3. A term has one leader, so two logs
 * with the same last entry are equal. Therefore `a >= b` is Raft's test that log a is at least as up to date as log b,
 * and SUBSET(a, b) says that a is a prefix of b. An index is represented by the prefix that ends there. */
#define NO_OP(t)             ((1 << (4 * (t))) >> 4)
#define OF_TERM(t)           (15 * NO_OP(t))
#define THROUGH(log, entry)  ((log) & (2 * (entry) - 1))
#define LAST_TERM(log)       ((log >= NO_OP(1)) + (log >= NO_OP(2)) + (log >= NO_OP(3)))
#define LENGTH(log)          (SIZE(log) + SIZE(log >> 5) + SIZE(log >> 10))

/* Each member has this on its disk. */
byte term[MEMBERS];
bool voted[MEMBERS];
short stored[MEMBERS];        /* This is the synced log. */
byte met[MEMBERS];            /* Files outside the journal name these members. Initial voters are not tracked. */
byte removed[MEMBERS];        /* Other such files name the members whose removal left this one as the only voter. */
byte loss[MEMBERS];           /* This is the kind of record in journal.lost. */
#define INTACT   0
#define EXACT    1
#define INEXACT  2
short lost_position[MEMBERS];
short truncated[MEMBERS];     /* These entries return if the journal loses the frames that truncated them. */

/* Each member has this in memory. */
byte role[MEMBERS];
#define FOLLOWER   0
#define CANDIDATE  1
#define LEADER     2
byte voters[MEMBERS];         /* A candidate or leader counts majorities of this set. */
byte partner[MEMBERS];        /* This set has the member that was found to be the only other one, or is empty. */

/* The leader of each term has this in memory. It stays here afterwards, for late messages and for the properties. */
byte leader[TERMS + 1];
short written[TERMS + 1];     /* This is the leader's log, synced or not. It is empty if nobody was elected. */
short commit[TERMS + 1];      /* This is empty until the no-op is committed. */

/* These replies were sent. They are cleared once their receiver would ignore them. */
byte votes[MEMBERS];          /* These members have voted for the candidate, and can still confirm that. */
short acked[MEMBERS];         /* The member has acknowledged these entries to the leaders that created them. */

/* A probe is stored under the member that waits for it, which is its leader or a member that is catching up. After
 * a successful probe, only `index` remains. */
typedef Probe {
    byte in_term;             /* This is 0 unless the probe is running. */
    byte answers;
    short index;
    bool stale                /* When the probe began, a committed entry was beyond `index`. */
}
Probe probe[MEMBERS];

/* This is a follower's request for a read. No request is in flight if `named_term` is 0. */
byte asker, named_term;
short must_see;               /* These entries were committed when the read began. */

/* These entries add a member as a learner, promote it, and remove it. The member set of a log follows from them. */
short adds[5], promotes[5], removes[5], changes;
#define WHO(log, by)  ((CHANGES > 0) * (((log & by[0]) > 0) + 2 * ((log & by[1]) > 0) + 4 * ((log & by[2]) > 0) \
                       + 8 * ((log & by[3]) > 0) + 16 * ((log & by[4]) > 0)))
#define FIRST_VOTERS       (ONLY(VOTERS) - 1)
#define EVER_VOTERS(log)   (FIRST_VOTERS | WHO(log, promotes))
#define EVER_MEMBERS(log)  ((ONLY(VOTERS + LEARNERS) - 1) | WHO(log, adds))
#define VOTERS_OF(log)     (EVER_VOTERS(log) & ~WHO(log, removes))
#define MEMBERS_OF(log)    (EVER_MEMBERS(log) & ~WHO(log, removes))

/* These facts about the whole run serve the properties and the bounds. */
short committed;
byte highest_term, highest_elected, writes, losses;

/* Scratch variables are only valid within one step, and are no part of the state. */
hidden int i, j, entry, group, known, allowed, paired;

/* A search may remove one condition from the rules. It then checks only the property that is expected to fail. */
#define WITHOUT(condition)  (WITHOUT_##condition)
#define check(property, holds)  property = (holds); assert(property || !CHECK_##property)
hidden byte one_leader_per_term, commits_survive, reads_are_current, renewals_precede_elections;

/* This prints a text the first time that a search gets here. The tests require that each text is printed. */
#define reached(text)  c_code { static int seen; if (!seen) { seen = 1; puts("reached: " text); } }
#define reached_if(condition, text)  if :: (condition) -> reached(text) :: else fi
