"""The version that a node shows to operators."""

from coordinator import __version__
from coordinator_common.commit import with_commit

BUILD = with_commit(__version__)
"""Read at the start, as a checkout may move on while the node runs."""
