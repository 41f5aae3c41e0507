"""Finds out whether a write of a flag has stopped the flag's rollout schedule, so that the writer can be warned.

A rollout gives a feature to a percentage of users. Its schedule is a list of timed steps that raise the percentage. The
cluster removes those steps if, for example, a write lowers the percentage.
"""

from itertools import takewhile

from coordinator_client import errors
from coordinator_client._async.core.keys import KeySpace
from coordinator_common.flags.definitions import ROOT
from coordinator_common.flags.rollouts import VERSIONS_MAX, overruled, rollouts_in


async def why_stopped(keys: KeySpace, name: str, value: bytes, revision: int) -> str:
    """Returns why the nodes will remove the scheduled rollout steps in `value`, which was written at `revision`.

    Returns an empty string if the steps stay, or if the flag's history can't be read.
    """
    written = rollouts_in([value])
    if not any(each.steps for each in written):
        return ""
    try:
        earlier = await keys.history(ROOT + name, limit=VERSIONS_MAX - 1, before_revision=revision)
    except errors.CoordinatorError:
        # The flag itself was written, so this error must not reach the caller.
        return ""
    versions = takewhile(lambda each: not each.deleted, earlier)
    kept = overruled(written + rollouts_in(each.kv.value for each in versions))
    return "" if kept is None else kept.stopped
