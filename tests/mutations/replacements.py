"""Mutations that let clients see a change of rights that is only partly applied."""

from tests.mutations.consul import of

MUTATIONS = [
    of(
        "replacements-wait-for-the-upgrade",
        "state/describing",
        "if isinstance(command.change, c.Replacement):",
        "if False:",
        "replacements during_an_upgrade_a_replacement_waits_until_it_is_finalized",
    ),
    of(
        "a-request-follows-its-token",
        "server/sites",
        "return changed and ",
        "return False and ",
        "replacements a_request_follows_its_token",
    ),
]
