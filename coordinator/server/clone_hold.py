"""Keeps the tasks that reach out of the cluster from starting in a clone; see `node/serving/clone.py`."""

import asyncio

import structlog

from coordinator.node.interface import Node
from coordinator.node.serving.clone import KEY, is_clone
from coordinator.server.tasks import Run
from coordinator.serving.feed import follow_prefix
from coordinator.state.commands import Selector
from coordinator_common.diagnosis.clone import HELD, RELEASE

POLL_S = 0.05

log = structlog.get_logger()


class CloneHold:
    """Delays tasks. It never has to stop one, because a running cluster can't become a clone."""

    def __init__(self, node: Node) -> None:
        """`node` must be allowed to read all keys."""
        self._node = node
        self._watching = asyncio.Lock()
        """Lets one task watch and log for all."""

    async def run(self, task: Run) -> None:
        """Runs a task as soon as the cluster is known not to be a clone."""
        node = self._node
        async with self._watching:
            # A joining member starts with an empty state, which does not show yet whether its cluster is a clone.
            while not node.state.cluster_id:
                await asyncio.sleep(POLL_S)
            if is_clone(node.state):
                log.warning(f"this cluster {HELD}. {RELEASE}")
                with follow_prefix(node, Selector(KEY)) as key:
                    while is_clone(node.state):
                        await key.changed()
                log.info("this cluster is no longer held as a clone")
        await task()
