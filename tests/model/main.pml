/* A model of Raft with Coordinator's two additions, for the model checker spin. Read this file, and then:
 *
 *   state.pml        the variables, and a table of the notation
 *   raft.pml         ordinary Raft
 *   confirming.pml   addition 1: a follower's request can prove that the leader was not replaced
 *   losses.pml       addition 2: a member that has lost the end of its log may still vote in two cases
 *   catching_up.pml  how that member becomes an ordinary one again
 *
 * You need not read internal/. It encodes sets as bits, bounds the search, saves states and prints counterexamples.
 * removals.py takes each condition out of the rules to see what fails.
 * coordinator/consensus/DESIGN.md has the results, and says what the model leaves out.
 *
 * spin runs the actions in every possible order, for all members (m, candidate c, leader l) and terms (t), within the
 * bounds of searches.py: up to 5 MEMBERS and 3 TERMS. An empty log has the search's initial voters. spin checks:
 *
 *   one_leader_per_term         A term has at most one leader.
 *   commits_survive             Each leader has all entries that are ever committed in earlier terms.
 *   reads_are_current           A read sees all entries that were committed before it began.
 *   renewals_precede_elections  A keep-alive succeeds only if the leader extended the session before a successor was
 *                               elected. Otherwise the successor could end the session too early.
 *
 * There are no queues of messages. A receiver looks at the sender's variables, at any later time, repeatedly, or never.
 * So messages are late, reordered, repeated and lost. A message that only raises its receiver's term is no step of its
 * own, because each action that needs the higher term enters it.
 *
 * The language is Promela, which has the expressions and macros of C. This is all that you need besides:
 *
 *   ACTION(f(m), WHEN a) { x }       Whenever a is true, x may happen, as one indivisible step.
 *                                    If another action calls f(m), that just runs x.
 *   inline f(m) { x }                This is a procedure.
 *   if :: a -> x :: else -> y fi     If a, then x, else y. Each `::` begins a branch.
 *   IF a THEN x END                  This is the same without an else branch.
 *   (a -> b : c)                     This is C's `a ? b : c`.
 *   d_step { x }                     Read it as x. It tells spin that x makes no choice.
 *   check(property, a)               The property is violated unless a is true.
 *
 * "Code:" in a comment names the Python functions that the text below it stands for. */

#include "internal/notation.pml"
#include "state.pml"
#include "internal/bounds.pml"
#include "losses.pml"
#include "raft.pml"
#include "confirming.pml"
#include "catching_up.pml"
#include "internal/tracing.pml"
#include "internal/processes.pml"
