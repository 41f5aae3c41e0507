"""Real nodes for tests of programs that use Coordinator.

nodes         starts, kills and stops nodes on free ports of this machine
environment   finds the developer's own clusters, and points the environment at the nodes of a test instead
plugin        the fixtures `coordinator_node` and `coordinator_cluster` for pytest
"""

import importlib
import typing

if typing.TYPE_CHECKING:
    from coordinator_client.testing.nodes import Node, NodeError, Nodes

__all__ = ["Node", "NodeError", "Nodes"]


def __getattr__(name: str) -> object:
    """Imports `nodes`, and with it the client library, only when one of its names is used.

    The import is delayed because pytest loads this package as a plugin in every run, even for unrelated tests.
    """
    if name not in (*__all__, "nodes"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    nodes = importlib.import_module(f"{__name__}.nodes")
    return nodes if name == "nodes" else getattr(nodes, name)
