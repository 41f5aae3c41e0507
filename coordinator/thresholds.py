"""All thresholds by which a member judges its own health.

A member measures three things: how late its event loop runs, how long its disk takes to sync, and how stale its state
is. `node/DESIGN.md` explains them.

A constant whose name ends with `ELECTIONS` is a duration, as a multiple of the longest election timeout
(`election_timeout_ms_max`).
"""

from coordinator_common.diagnosis.troubles import SYNC_S_MAX

# --- the lateness of the event loop: `work/lateness.py` -----------------------------------------------

LAG_S = 0.025
"""The event loop lags if it runs later than this.

A lagging loop may read keep-alives late, so sessions get the time of the lag added before they expire. The same
threshold applies to the time that requests wait in a queue.
"""
STALL_S = 0.1
"""The event loop has stalled if it runs later than this. The member then logs which code blocked the loop."""
PAUSE_S = 1.0
"""A member counts as having been paused (for example, suspended) if its event loop runs at least this late.

Its clients may have moved to other members. The messages that clients and members sent during the pause are expected
to be read within `PAUSE_S` after the pause has ended.
"""
OUTAGE_S = 5.0
"""An outage is a pause of the leader, or a period without a leader, that lasts at least this long.

After an outage all TTLs start again, to give each client a full TTL in which to reconnect.
"""

STARVED_WINDOW_S = 3.0
STARVED_WAITING_SHARE = 0.4
STARVED_RUNNING_SHARE = 0.2
"""The three values above define when a process is starved of CPU time.

It is starved if, within `STARVED_WINDOW_S`, it waited for a CPU for more than `STARVED_WAITING_SHARE` of the time and
ran for less than `STARVED_RUNNING_SHARE`. The second condition excludes a process that merely has much work, because
moving that work to another machine would not help.
"""

# --- the latency of the disk: `metrics.measures.DiskLatency` ------------------------------------------

DISK_FAST_S = 0.001
"""A sync is fast if it takes at most this long. While a disk's syncs are fast, the event loop may wait for them."""
DISK_SLOW_S = SYNC_S_MAX
"""A sync is slow if it takes longer than this (50 ms).

The event loop never blocks on a sync for longer. The number is defined in the client's Python package, because
`coordctl doctor` needs it too.
"""
DISK_SLOW_SYNCS = 3
"""A disk is slow if this many syncs in a row were slow, or if one sync takes longer than an election timeout."""
DISK_HANGS_ELECTIONS = 3
"""A disk hangs if one sync has been running for this many election timeouts."""

# --- a leader resigns: `consensus/engine/resignation.py`, `node/health/troubles.py` ------------------

FITTER_FACTOR = 5
"""A leader with a slow disk or too little CPU time resigns only if a majority is better off by this factor.

That means that the majority's disks are this many times faster, or that the leader waits this many times longer for a
CPU than the majority does.
"""
RESIGN_ELECTIONS = 2
"""A leader with a slow disk resigns only after a majority's disks have been faster for this many election timeouts."""

# --- staleness: `consensus/engine/staleness.py`, judged by `node/health/freshness.py` -----------------

STALE_ELECTIONS = 3
"""A member is stale if it has not been up to date for this many election timeouts.

It is up to date whenever it has applied all committed entries.
"""
BEHIND_ELECTIONS = 1
"""A stale member counts as "behind" once it has known for this many election timeouts that it lacks entries.

Only committed entries count. The delay is needed because every member lacks some of them for a moment after its
connections were interrupted.
"""
STALE_WAIT_S = 7.0
"""The stale wait: how long a stale member keeps requests waiting for its recovery before it fails them.

A member that is known to be behind (see `BEHIND_ELECTIONS`) fails requests at once. Requests are only kept waiting for
clients that would cope badly with an immediate error. Consul has a similar wait, `rpc_hold_timeout`.
"""
PROMISE_SHARE = 2 / 3
"""A stale member keeps a request waiting for at most this fraction of the client's TTL or lock delay.

The holder of a lock then has the rest of that time to move to another member, or to stop its work.
"""
