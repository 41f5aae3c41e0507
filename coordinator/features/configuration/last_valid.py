"""Finds the last valid version of a configuration whose current documents are invalid.

A long poll may not have that version yet, as its caller may have been between two polls while the version was current.
"""

from collections.abc import Awaitable, Callable, Sequence
from heapq import merge
from itertools import groupby, islice
from operator import attrgetter

from coordinator.errors import RequestError
from coordinator.features.configuration.kept_answers import FAULTS_OF_DOCUMENTS, Answer
from coordinator.features.configuration.reading import read_stored, selectors_of
from coordinator.node.interface import Node
from coordinator.state.model import KeyValue
from coordinator.state.results import Code, Failure
from coordinator_common.configuration.sources import Request

EARLIER_VERSIONS_MAX = 10
"""How many changes back the last valid version is looked for."""


def latest_changes(node: Node, request: Request) -> list[KeyValue]:
    """Returns one changed key for each of the latest revisions that changed a request's keys, the newest first."""
    histories = []
    for selector in selectors_of(request):
        changes = node.state.changes(selector)
        if isinstance(changes, Failure):
            return []
        # Nothing precedes revision 1.
        histories.append(kv for kv, _ in changes if kv.mod_revision > 1)
    revision_of = attrgetter("mod_revision")
    revisions = groupby(merge(*histories, key=revision_of, reverse=True), revision_of)
    return [next(kvs) for _, kvs in islice(revisions, EARLIER_VERSIONS_MAX)]


async def last_valid(
    node: Node,
    request: Request,
    compute: Callable[[Sequence[KeyValue]], Awaitable[Answer]],
    changes: Sequence[KeyValue],
) -> Answer | None:
    """Returns the newest valid version from before one of the `latest_changes`, if there is one."""
    for change in changes:
        try:
            return await compute(read_stored(node, request, change.mod_revision - 1))
        except RequestError as error:
            if error.reason == Code.COMPACTED.name:
                break
            if error.reason not in FAULTS_OF_DOCUMENTS:
                raise
    # An even older version could be older than the one that the caller has from another node.
    return None
