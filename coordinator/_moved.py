"""Keeps the server's module paths of earlier releases working: an import of an old path returns the moved module."""

from coordinator_common._moved import TABLES

SERVER = {
    "node.serving.account_texts": ".serving.account_texts",
    "node.serving.client_sessions": ".serving.client_sessions",
    "node.serving.feed": ".serving.feed",
    "node.serving.key_history": ".serving.key_history",
    "node.serving.numbered_writes": ".serving.numbered_writes",
    "node.serving.slots": ".serving.slots",
    "node.serving.whole_replies": ".serving.whole_replies",
    "node.writes.kill_switches": ".ways_out.kill_switches",
    "node.writes.way_out": ".ways_out.rules",
}
"""The new name of each module by its old name, both relative to `coordinator`."""


def install() -> None:
    """Makes the old names importable, through the finder that `coordinator_common` has installed."""
    TABLES["coordinator"] = SERVER
