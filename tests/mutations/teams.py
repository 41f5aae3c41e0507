"""Mutations of the isolation between teams in the catalog of services."""

from tests.mutations.mutation import Mutation


def of(name: str, file: str, old: str, new: str, test: str) -> Mutation:
    """Returns a mutation of `coordinator/<file>.py`. `test` names the test in test_ownership.py that detects it."""
    tests = f"tests/unit/access/test_ownership.py::test_{test}"
    return Mutation(f"teams-{name}", f"coordinator/{file}.py", old, new, tests)


MUTATIONS = [
    of(
        "virtual-addresses-are-checked-when-read",
        "gateways/eureka/details",
        "if not state.accounts.enabled:",
        "if True:",
        "a_virtual_address_needs_the_right_to_register_it",
    ),
    of(
        "the-end-of-a-session-is-no-author",
        "catalog/ownership",
        "not (before and _only_moved(kv, before))",
        "True",
        "the_end_of_a_session_changes_no_author",
    ),
    of(
        "a-record-counts-by-its-author",
        "catalog/ownership",
        "all(map(rights.allow, others))",
        "True",
        "a_record_counts_only_for_the_services_of_its_author",
    ),
    of(
        "lost-rights-count",
        "state/former_rights",
        "Rights.together([present, Rights(lost)])",
        "present",
        "what_is_stored_outlasts_the_rights_of_its_author",
    ),
    of(
        "lost-rights-count-only-for-earlier-writes",
        "state/former_rights",
        "each.after < revision <= each.until",
        "True",
        "a_team_that_lost_a_service_goes_on_with_its_own",
    ),
    of(
        "an-owner-does-not-adopt-a-record",
        "gateways/consul/services/edits",
        "own is None or not self._trusts(instance)",
        "own is None",
        "a_record_counts_only_for_the_services_of_its_author",
    ),
    of(
        "every-write-is-checked-for-records",
        "access/user_node",
        "self._require_machines(described.access, described.sessions)",
        "pass",
        "a_record_is_safe_from_users_who_speak_for_less",
    ),
    of(
        "a-record-is-about-its-own-machine",
        "catalog/instances",
        "service == NODES and portable_id(node) != id",
        "False",
        "an_owner_changes_its_machine_for_all_teams_and_no_other",
    ),
    of(
        "ids-of-others-are-not-taken",
        "gateways/consul/services/edits",
        "self.service(id, taking=True)",
        "self.service(id)",
        "ids_of_another_team_are_not_in_the_way",
    ),
    of(
        "a-session-keeps-its-checks",
        "gateways/consul/session_checks",
        "each.service in services or not services",
        "True",
        "a_session_depends_on_the_checks_with_which_it_began",
    ),
    of(
        "a-new-value-has-a-new-author",
        "catalog/ownership",
        "kv.value == before.value and ",
        "",
        "who_replaces_a_definition_and_drops_its_session_is_its_author",
    ),
]
