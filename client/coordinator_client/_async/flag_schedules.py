"""Finds out whether a write of a flag has stopped its schedule, so that its author can be told."""

from __future__ import annotations

from itertools import takewhile

from coordinator_client import errors
from coordinator_client._async.keys import KeySpace
from coordinator_common.flags.definitions import ROOT
from coordinator_common.flags.rollouts import VERSIONS_MAX, overruled, rollouts_in


async def why_stopped(keys: KeySpace, name: str, value: bytes, revision: int) -> str:
    """Returns why the nodes remove the steps that were written at a revision; empty: they don't, or it is unknown."""
    written = rollouts_in([value])
    if not any(each.steps for each in written):
        return ""
    try:
        earlier = await keys.history(ROOT + name, limit=VERSIONS_MAX - 1, before_revision=revision)
    except errors.CoordinatorError:
        return ""  # The write has succeeded all the same.
    versions = takewhile(lambda each: not each.deleted, earlier)
    kept = overruled(written + rollouts_in(each.kv.value for each in versions))
    return "" if kept is None else kept.stopped
