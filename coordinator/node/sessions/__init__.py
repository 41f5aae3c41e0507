"""Renews and expires sessions, which etcd calls leases.

Code outside this package uses only `manager.SessionManager`, and the types in `policy`. Sessions and their keys are
part of the replicated state, and clients open and close them with ordinary commands. The deadlines are not replicated:
they exist only in the leader's memory.

How a session is renewed:

1. `SessionManager.keep_alive` takes the keep-alive on the member to which the client is connected.
2. `keepalives.KeepAlives` batches it with others, and sends the batch to the leader.
3. On the leader, `renewer.Renewer.keep_alive` moves the deadline in `deadlines.Deadlines`. It answers after a majority
   has confirmed that this member still leads.

How a session expires, on the leader:

1. `SessionManager.check` runs periodically, and calls `expirer.SessionExpirer.check`.
2. `SessionExpirer._find_due` takes the sessions whose deadline has passed from a heap.
3. `overload_poll.OverloadPoll.begin` asks all members when they were overloaded, as keep-alives may have been delayed
   then. `extensions` computes by how much that overload extends each TTL.
4. `SessionExpirer._end_due` decides the expiry: it passes the sessions that are still due to `endings.Endings.end`.
5. `Endings._end` proposes the command `SessionExpire`. Until then, a keep-alive still saves the session.
6. Every member applies the command in `state.machine.StateMachine._expire`, which deletes the session and its keys.

The other modules handle special cases:

- `attachments` and `streams` end a session before its TTL if its client's connection breaks, and the session
  has a disconnect grace (a shorter period for which the session survives without a connection).
- `disruptions` keeps sessions beyond their TTL while the clients that an outage has disconnected keep returning.
- `silences` tells the next leader how long sessions have had no keep-alive, so that elections don't restart their TTLs.
- `key_ttls` ends a session that was opened for the TTL of a key as soon as it has lost its last key.
- `explanations` and `survey` tell operators why a session expired, or why its expiry is postponed.
"""
