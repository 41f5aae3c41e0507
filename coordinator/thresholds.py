"""All thresholds by which a member judges its health. `node/DESIGN.md` explains the three readings.

A name that ends with `ELECTIONS` counts the longest election timeouts, `election_timeout_ms_max`.
"""

from __future__ import annotations

from coordinator_common.diagnosis.troubles import SYNC_S_MAX

# --- the lateness of the event loop: `work/lateness.py` -----------------------------------------------

LAG_S = 0.025
"""Keep-alives may be late, so this time does not count against sessions. Also for requests that wait in a queue."""
STALL_S = 0.1
"""The log names what held the loop."""
PAUSE_S = 1.0
"""Clients may have left this member. What they and the other members sent meanwhile is read within as long."""
OUTAGE_S = 5.0
"""After a pause of the leader, or a time without one, of this length, clients need their whole TTL to come back."""

STARVED_WINDOW_S = 3.0
STARVED_WAITING_SHARE = 0.4
STARVED_RUNNING_SHARE = 0.2
"""A process is starved if it waited for a processor for more than the first share of the window, and ran for less than
the second one. A process that is merely busy runs more, and would be as busy elsewhere."""

# --- the latency of the disk: `metrics.measures.DiskLatency` ------------------------------------------

DISK_FAST_S = 0.001
"""The event loop may wait for the syncs of such a disk."""
DISK_SLOW_S = SYNC_S_MAX
"""50 ms. The loop waits no longer for a sync. The number is in the client's package, as `coordctl doctor` needs it."""
DISK_SLOW_SYNCS = 3
"""A disk is slow if so many syncs in a row were, or if one takes longer than an election timeout."""
DISK_HANGS_ELECTIONS = 3
"""A disk hangs if a sync has lasted for so long."""

# --- a leader resigns: `consensus/engine/resignation.py`, `node/health/troubles.py` ------------------

FITTER_FACTOR = 5
"""Only to a majority whose disks are faster by this factor, or that waits less for a processor by this factor."""
RESIGN_ELECTIONS = 2
"""Only if their disks have been faster for so long."""

# --- staleness: `consensus/engine/staleness.py`, judged by `node/health/freshness.py` -----------------

STALE_ELECTIONS = 3
"""A member is stale once it has not been current for so long."""
BEHIND_ELECTIONS = 1
"""A stale member is behind once it has known for so long of entries that it lacks. After each break, it lacks some for
a moment."""
STALE_WAIT_S = 7.0
"""For so long, a stale member that is not behind keeps the clients to whom an error would do harm, as Consul does with
its `rpc_hold_timeout`."""
PROMISE_SHARE = 2 / 3
"""It keeps none for more than this share of a TTL or a lock delay, so that a holder has the rest to move or to stop."""
