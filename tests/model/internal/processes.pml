/* This file offers spin every action with all its arguments.
 *
 * The processes have no state. Each offers the actions of one member with one other member, or with one term. spin
 * numbers the processes of a type consecutively in _pid. So the last two digits of _pid in base MEMBERS cover all pairs
 * of members, and likewise all pairs of a member and a term. */
#define THIS    (_pid % MEMBERS)
#define OTHER   (_pid / MEMBERS % MEMBERS)
#define A_TERM  (_pid / MEMBERS % TERMS + 1)

/* A step waits for the action's condition, describes the action (tracing.pml), and runs it. `afterwards` counts it or
 * saves states (bounds.pml), or describes its result. */
#define BEGIN(call)  await_##call; printf("step:\n"); trace_##call
#define STEP(call, afterwards)  d_step { BEGIN(call); call; afterwards; assert(!violated) }
#define STEP_WITH_CHOICE(call, afterwards) \
    atomic { d_step { BEGIN(call) }; call; d_step { afterwards; assert(!violated) } }

active [MEMBERS] proctype alone() {
    do
    :: STEP(propose(THIS), writes++)
    :: STEP(advance_commit(THIS), skip)
    :: STEP(answer_late_read(THIS), skip)
    :: STEP(start_probe(THIS), trace_answers(THIS))
    :: STEP(gather_answers(THIS), trace_answers(THIS))
#if RESTARTS
    /* A restart enables nothing that a member could not do after staying idle, so most searches leave it out. */
    :: STEP(restart(THIS), skip)
#endif
#if LOSSES
    :: STEP(catch_up(THIS), skip)
#endif
    od
}

active [MEMBERS * MEMBERS] proctype with_member() {
    do
    :: STEP(vote(THIS, OTHER), trace_election(OTHER))
    :: STEP(keep_alive(THIS, OTHER), skip)
#if CHANGES
    :: STEP(add_or_promote(THIS, OTHER), skip)
    :: STEP(remove(THIS, OTHER), skip)
#endif
#if LOSSES
    :: STEP(start_catch_up_read(THIS, OTHER), trace_new_probe(THIS, OTHER))
    :: STEP(recognise_partner(THIS, OTHER), skip)
#endif
    od
}

active [MEMBERS * TERMS] proctype with_term() {
    do
    :: STEP(campaign(THIS, A_TERM), finish_campaign(A_TERM); trace_election(THIS))
    :: STEP(append_entries(THIS, A_TERM), forget_needless_state(THIS))
    :: STEP(read(THIS, A_TERM), skip)
#if LOSSES
    :: STEP_WITH_CHOICE(lose_tail(THIS, A_TERM, EXACT), count_loss(); trace_remains(THIS))
    :: STEP_WITH_CHOICE(lose_tail(THIS, A_TERM, INEXACT), count_loss(); trace_remains(THIS))
#endif
    od
}
