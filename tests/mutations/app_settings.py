"""Mutations of how programs get their settings from configuration documents."""

from tests.mutations.mutation import Mutation

CLIENT = "client/coordinator_common/configuration"
GATEWAY = "coordinator/features/configuration"
BINDING = "tests/unit/common/configuration/test_binding.py"
SPRING = "tests/unit/features/configuration/test_spring.py"

MUTATIONS = [
    Mutation(
        "an-empty-section-hides-nothing",
        f"{CLIENT}/binder.py",
        "            return listed and own.rank < entry.rank\n",
        "            return own.rank < entry.rank\n",
        BINDING,
    ),
    Mutation(
        "errors-of-settings-reveal-no-value",
        f"{CLIENT}/typed.py",
        "        cause = _without_values(cause, bound.value)\n",
        "        pass\n",
        BINDING,
    ),
    Mutation(
        "aliases-have-a-budget-of-characters",
        f"{CLIENT}/documents.py",
        "len(name) + len(text))",
        "len(name))",
        BINDING,
    ),
    Mutation(
        "emptied-sources-stay-listed",
        f"{GATEWAY}/spring_sources.py",
        "for place in group]",
        "for place in filter(general.get, group)]",
        SPRING,
    ),
    Mutation(
        "parts-for-the-default-profile-reach-no-other-program",
        f"{GATEWAY}/spring_sources.py",
        "if first_answer and each.source.directives.on_profile is not None:",
        "if False:",
        SPRING,
    ),
]
