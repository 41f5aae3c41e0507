"""Coordinator: a replicated, ordered key-value tree with watches and sessions, served over gRPC.

The core is three packages. `state/` is the tree with its sessions, `consensus/` orders the changes by Raft, and `node/`
connects the two into a running member. `api/` offers that to the client library, which registers a service as keys of
a session. The catalog of services, the gateways for other protocols and the features are built on the core, which
imports none of them. docs/develop/architecture.md has the map.
"""

import os.path
import sys

__version__ = "0.9.0"

_BUNDLED = os.path.join(os.path.dirname(__file__), "bundled")
if os.path.isdir(_BUNDLED):
    # An installed server uses its bundled client library, which has the server's version, even if other programs import
    # a separately installed raft-coordinator-client.
    sys.path.insert(0, _BUNDLED)
