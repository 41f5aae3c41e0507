"""Waits for a certain change of keys by watching them, without polling."""

from collections.abc import Callable

from coordinator_client import errors
from coordinator_client._async.core.deadline import Deadline
from coordinator_client._async.core.keys import KeySpace
from coordinator_client._model.values import EventBatch


async def await_change(
    keys: KeySpace,
    key: str,
    revision: int,
    deadline: Deadline,
    wanted: Callable[[EventBatch], bool],
    *,
    prefix: bool = True,
    cluster_id: int = 0,
    hold_s: float = 0.0,
) -> bool:
    """Watches from after `revision` until `wanted` accepts a batch of changes; returns False at the deadline.

    `key`: the key to watch or, with `prefix`, the prefix of the keys to watch. `cluster_id`: the cluster that
    `revision` belongs to. After a result of True, the caller must read the keys again, because the function also
    returns True if the history after `revision` was compacted, or if the cluster was replaced by another one.

    `hold_s`: how long to watch on after an accepted batch. If `wanted` rejects one meanwhile, the wait begins anew.
    """
    watch = keys.watch(key, prefix=prefix, start_revision=revision + 1, cluster_id=cluster_id)
    until = deadline
    try:
        while not until.passed:
            if not wanted(await watch.next(until.left_s())):
                until = deadline
            elif until is deadline:
                until = Deadline(deadline.limit_s(hold_s))
        return until is not deadline
    except errors.DeadlineExceeded:
        return until is not deadline
    except errors.Compacted, errors.ClusterMismatch:
        return True
    finally:
        await watch.close()
