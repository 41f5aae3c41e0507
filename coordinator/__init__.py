"""Coordinator: a replicated, ordered key-value tree with watches and sessions, served over gRPC."""

import os.path
import sys

__version__ = "0.7.0"

_BUNDLED = os.path.join(os.path.dirname(__file__), "bundled")
if os.path.isdir(_BUNDLED):
    # An installed server uses its bundled client library, which has the server's version, even if other programs import
    # a separately installed raft-coordinator-client.
    sys.path.insert(0, _BUNDLED)
