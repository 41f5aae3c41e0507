"""The key that marks a cluster as a clone, whose data names the programs of another cluster.

`coordinator restore --clone` writes the key, and an operator deletes it. Until then, the host starts no task of a
gateway that `reaches_out`.
"""

from coordinator.node.interface import State
from coordinator.state.commands import Put, Write
from coordinator.state.model import SYSTEM

KEY = b"/system/clone"
MARK = Write(Put(KEY, b""), author=SYSTEM)


def is_clone(state: State) -> bool:
    """Returns whether the cluster must call nobody. A key that a client wrote, as with `undo`, does not count."""
    kv = state.get(KEY)
    return kv is not None and (kv.stamp is None or kv.stamp.author == SYSTEM)
