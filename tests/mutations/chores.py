"""Mutations of `coordctl du`, `edit`, `del` and `undo`."""

from tests.mutations.mutation import Mutation

CLI = "client/coordctl"

MUTATIONS = [
    Mutation(
        "du-gives-way",
        "coordinator/api/sizes.py",
        "        await slicer.step()\n",
        "",
        "tests/unit/api/test_sizes.py",
    ),
    Mutation(
        "du-needs-the-right-to-read",
        "coordinator/access/user_node.py",
        "self._user.require(Range(selector))\n        return self._node.state.sizes(",
        "return self._node.state.sizes(",
        "tests/unit/cli/test_sizes.py",
    ),
    Mutation(
        "edit-only-an-unchanged-key",
        f"{CLI}/editor.py",
        "mod_revision == old.mod_revision",
        "mod_revision >= old.mod_revision",
        "tests/unit/cli/test_editor.py",
    ),
    Mutation(
        "edit-keeps-the-session",
        f"{CLI}/editor.py",
        "Put(old.key, value, old.session)",
        "Put(old.key, value)",
        "tests/unit/cli/test_editor.py",
    ),
    Mutation(
        "undo-only-what-is-unchanged",
        f"{CLI}/subtrees/undo.py",
        'Change(Item(key.key, b""), True, key.last)',
        'Change(Item(key.key, b""), True)',
        "tests/unit/subtrees/test_undo.py",
    ),
    Mutation(
        "undo-leaves-what-was-deleted-again",
        f"{CLI}/subtrees/undo.py",
        "not (untouched or key.exists or key.created)",
        "False",
        "tests/unit/subtrees/test_undo.py",
    ),
    Mutation(
        "check-counts-no-room-of-keys-that-stay",
        f"{CLI}/subtrees/plan.py",
        "in self._rehearsals():",
        "in self._batches():",
        "tests/unit/subtrees/test_plans.py",
    ),
    Mutation(
        "one-grant-covers-an-import",
        f"{CLI}/subtrees/transfers.py",
        "refused.encode() == key",
        "False",
        "tests/unit/subtrees/test_plans.py",
    ),
    Mutation(
        "copy-of-no-key-fails",
        f"{CLI}/subtrees/transfers.py",
        "report.counts.total() and not has_keys",
        "False",
        "tests/unit/subtrees/test_plans.py",
    ),
    Mutation(
        "undo-names-only-readable-keys",
        "coordinator/subtrees/revisions.py",
        "            page.partial = True\n            continue\n",
        "            page.partial = True\n",
        "tests/unit/subtrees/test_undo.py",
    ),
]
