"""Breakages of `coordctl du`, `edit`, `del` and `undo`."""

from __future__ import annotations

from tests.mutations.mutation import Mutation

CLI = "client/coordinator_client/cli"

MUTATIONS = [
    Mutation(
        "du-gives-way",
        "coordinator/api/sizes.py",
        "        await pace.step()\n",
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
        'Change(Item(each.key, b""), True, revision)',
        'Change(Item(each.key, b""), True)',
        "tests/unit/subtrees/test_undo.py",
    ),
    Mutation(
        "undo-leaves-what-was-deleted-again",
        f"{CLI}/subtrees/undo.py",
        "key.last_revision > revision and not key.exists",
        "False",
        "tests/unit/subtrees/test_undo.py",
    ),
    Mutation(
        "undo-names-only-readable-keys",
        "coordinator/gateways/subtrees/revisions.py",
        "            page.partial = True\n            continue\n",
        "            page.partial = True\n",
        "tests/unit/subtrees/test_undo.py",
    ),
]
