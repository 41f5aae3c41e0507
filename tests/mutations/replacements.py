"""Mutations that let clients see a change of rights that is only partly applied."""

from tests.mutations.consul import of
from tests.mutations.mutation import Mutation

MUTATIONS = [
    of(
        "a-policy-is-replaced-at-once",
        "access/replacements",
        "if node.state.version >= REPLACEMENTS_VERSION:",
        "if False:",
        "replacements of_two_edits_at_a_time_one_counts",
    ),
    of(
        "replacements-wait-for-the-upgrade",
        "state/describing",
        "if isinstance(command.change, c.Replacement):",
        "if False:",
        "replacements during_an_upgrade",
    ),
    of(
        "a-revoked-token-is-not-replaced",
        "access/replacements",
        "if node.state.accounts.token(change.token.id) is None:",
        "if False:",
        "replacements during_an_upgrade",
    ),
    of(
        "a-revoked-token-is-not-added-again",
        "access/replacements",
        "and isinstance(added, int):",
        "and False:",
        "replacements during_an_upgrade",
    ),
    of(
        "a-request-follows-its-token",
        "server/sites",
        "return changed and ",
        "return False and ",
        "replacements a_request_follows_its_token",
    ),
    Mutation(
        "steps-give-before-they-take",
        "coordinator/access/replacements.py",
        "giving, taking = steps_of(",
        "taking, giving = steps_of(",
        "tests/unit/access/test_whole_changes.py::test_a_node_dies_after_each_entry_of_a_change[12-4]",
    ),
    Mutation(
        "steps-grant-the-new-roles",
        "coordinator/access/replacements.py",
        "if each not in held]",
        "if False]",
        "tests/unit/gateways/consul/test_replacements.py::test_roles_are_replaced_during_an_upgrade",
    ),
]
