"""Lists the versions of keys a page at a time, for every interface."""

from itertools import groupby

from coordinator.node.interface import Node
from coordinator.node.serving.failures import unwrap
from coordinator.state.commands import Selector
from coordinator.state.past import Change, revision_of

VERSION_OVERHEAD_BYTES = 100
"""The approximate size of a version in a reply, without its key and value."""


def list_versions(
    node: Node, selector: Selector, before: int, limit: int
) -> tuple[list[Change], bool]:
    """Returns versions in the applied state, the newest first, and whether there are more. Raises RequestError.

    A page never splits the versions of one revision. Only versions from revisions below `before` are listed; 0 means
    all revisions. A `limit` of 0 means as many versions as fit into a reply.
    """
    changes = unwrap(node.state.changes(selector, before))
    page, size = list[Change](), 0
    for _, of_revision in groupby(changes, revision_of):
        versions = list(of_revision)
        size += sum(len(kv.key) + len(kv.value) + VERSION_OVERHEAD_BYTES for kv, _ in versions)
        if len(page) >= limit > 0 or (page and size > node.limits.range_reply_size_bytes_max):
            return page, True
        page += versions
    return page, False
