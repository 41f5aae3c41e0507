"""What a member does once the first leader of a restored cluster has raised the revision."""

from __future__ import annotations

import asyncio
import contextlib

import structlog

from coordinator.consensus.interface import Consensus
from coordinator.errors import RequestError
from coordinator.state.revision_jump import first_revision

_saving: set[asyncio.Task[None]] = set()

log = structlog.get_logger()


def begin(consensus: Consensus, revision_before: int, revision: int) -> None:
    """Logs where the revisions begin, and writes a snapshot.

    Earlier releases refuse the snapshot that the restore wrote. With this one, they can run the member again.
    """
    if revision != first_revision(revision_before, clock_us=0):
        log.info("the restored cluster begins", before=revision_before, revision=revision)
    else:
        log.warning(
            "the cluster's time is wrong or behind the revision, so fencing tokens may be lower than those of an "
            "earlier restore: check the clocks, and restore again if they were wrong",
            before=revision_before,
            revision=revision,
        )
    task = asyncio.get_running_loop().create_task(_save(consensus))
    _saving.add(task)
    task.add_done_callback(_saving.discard)


async def _save(consensus: Consensus) -> None:
    with contextlib.suppress(RequestError):
        (await consensus.open_snapshot()).close()
