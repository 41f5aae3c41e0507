# Generated from coordinator_client/_async/recipes/named.py by scripts/unasync.py; edit that file instead.
"""The base class of the recipes whose keys are derived from a name."""

from coordinator_client._sync.core.keys import KeySpace
from coordinator_client._transport import io_sync as io
from coordinator_common import validation


class Named(io.LoopBound):
    """A barrier, a counter, a queue or a topic."""

    def __init__(self, keys: KeySpace, name: str, kind: str) -> None:
        self._keys = keys
        self._name = validation.name(name, kind)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name}>"

    @property
    def name(self) -> str:
        """The name that the program has chosen."""
        return self._name
