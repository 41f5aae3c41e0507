/* A model of Coordinator's Raft for the model checker spin. coordinator/consensus/DESIGN.md has the results, and says
 * what the model leaves out. searches.py defines the bounds, such as MEMBERS and TERMS.
 *
 * Read the files in the order below. An action has the form `guard -> effect`, and is one indivisible step. spin tries
 * all orders of the actions whose guards hold. `(a -> b : c)` is a conditional expression. "Code:" names the functions
 * that an action stands for. At first, read each WITHOUT(...) as false, and skip each reached(...).
 *
 * There are no queues of messages. Whatever was sent can be derived from the state, and the receiver may act on it at
 * any later time, repeatedly, or never. So messages are late, reordered, repeated and lost. A message that
 * only raises its receiver's term is no step of its own, because each action that needs the higher term enters it. */

#include "state.pml"
#include "raft.pml"
#include "confirming.pml"
#include "losses.pml"

/* The processes have no state. Each offers the actions of one member with one other member, or with one term. The
 * processes of a type have consecutive ids, so they cover all pairs. */
#define THIS    (_pid % MEMBERS)
#define OTHER   (_pid / MEMBERS % MEMBERS)
#define A_TERM  (_pid / MEMBERS % TERMS + 1)

/* The texts are only printed when a counterexample is replayed. */
#define STEP(action)              d_step { action(THIS); printf(#action); printf("(%d)\n", THIS) }
#define STEP_WITH(action, value)  d_step { action(THIS, value); printf(#action); printf("(%d, %d)\n", THIS, value) }

active [MEMBERS] proctype alone() {
    do
    :: STEP(propose)
    :: STEP(advance_commit)
    :: STEP(answer_late_read)
    :: STEP(gather_answers)
#if RESTARTS
    :: STEP(restart)
#endif
#if LOSSES
    :: STEP(catch_up)
#endif
    od
}

active [MEMBERS * MEMBERS] proctype with_member() {
    do
    :: STEP_WITH(vote, OTHER)
    :: STEP_WITH(keep_alive, OTHER)
    :: STEP_WITH(start_probe, OTHER)
#if CHANGES
    :: STEP_WITH(add_or_promote, OTHER)
    :: STEP_WITH(remove, OTHER)
#endif
#if LOSSES
    :: STEP_WITH(find_partner, OTHER)
#endif
    od
}

active [MEMBERS * TERMS] proctype with_term() {
    do
    :: STEP_WITH(campaign, A_TERM)
    :: STEP_WITH(store, A_TERM)
    :: STEP_WITH(read, A_TERM)
#if LOSSES
    :: atomic { lose_tail(THIS, A_TERM, EXACT) }
    :: atomic { lose_tail(THIS, A_TERM, INEXACT) }
#endif
    od
}
