"""The version that a node shows to operators."""

from coordinator import __version__
from coordinator_common.commit import with_commit

BUILD = with_commit(__version__)
"""The version and its commit. They are read at startup, because a Git checkout may change while the node runs."""
