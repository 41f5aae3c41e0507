"""Coordinator: a replicated, ordered key-value tree with watches and sessions, served over gRPC."""

import os.path
import sys

__version__ = "0.5.0"

_BUNDLED = os.path.join(os.path.dirname(__file__), "bundled")
if os.path.isdir(_BUNDLED):
    # Where it is installed, the server uses the client library of its own version, even if a separately installed
    # raft-coordinator-client is what other programs import.
    sys.path.insert(0, _BUNDLED)
