"""Mutations: znodes in the state, and the order of a session's writes."""

from tests.mutations.mutation import Mutation, of_node, of_state


def _of_znodes(name: str, module: str, old: str, new: str, test: str = "znodes/tree") -> Mutation:
    return of_state(name, f"znodes/{module}", old, new, test)


MUTATIONS = [
    _of_znodes(
        "znode-writes-wait-for-their-turn",
        "order",
        "if sequence != expected:",
        "if sequence < expected:",
    ),
    _of_znodes(
        "a-reconnect-fences-the-old-connection",
        "order",
        "    sessions.acknowledge(session, expected + GAP)\n",
        "",
    ),
    _of_znodes(
        "znode-writes-obey-acls",
        "operations",
        "return acls.allows(acl, permit, self._command.identities)",
        "return True",
    ),
    _of_znodes("znodes-with-children-stay", "operations", "return ZnodeError.NOT_EMPTY", "pass"),
    _of_znodes(
        "sequence-numbers-are-never-reused",
        "operations",
        "0 if folder is None else folder.created",
        "0 if folder is None else folder.count",
    ),
    _of_znodes(
        "only-due-znodes-are-removed",
        "operations",
        "entry is not None and entry.is_due(change.folder(key), age_ms)",
        "entry is not None and entry.znode.ttl_ms",
    ),
    _of_znodes(
        "each-step-of-a-multi-is-an-event",
        "change",
        "None if self.steps == usual_steps(events) else tuple(self.steps)",
        "None",
    ),
    of_state(
        "other-interfaces-keep-the-tree",
        "keyspace",
        "if root and not adopted:",
        "if False:",
        "znodes/tree",
    ),
    Mutation(
        "znode-writes-need-rights",
        "coordinator/state/znodes/describing.py",
        "        command.author,\n        access",
        "        None,\n        access",
        "tests/unit/state/znodes/test_tree.py",
    ),
    of_state(
        "snapshots-keep-the-steps-of-znodes",
        "snapshot",
        "commit(events, stamp, changes[0].znode_steps)",
        "commit(events, stamp)",
        "znodes/tree_properties",
    ),
    of_node(
        "refused-znode-writes-keep-their-place",
        "serving/znode_writes",
        "self._waiting.extendleft(reversed(self._refused))",
        "self._waiting.extend(self._refused)",
        "serving/znode_writes",
    ),
    of_node(
        "no-znode-write-after-an-unanswered-one",
        "serving/znode_writes",
        "error_now.status is Status.UNAVAILABLE",
        "False",
        "serving/znode_writes",
    ),
]
