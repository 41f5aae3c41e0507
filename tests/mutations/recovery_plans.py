"""Mistakes with which a recovery would lose more than it must, or hide a loss."""

from __future__ import annotations

from tests.mutations.mutation import Mutation

MUTATIONS = [
    Mutation(
        "a-key-that-a-damaged-snapshot-lacks-stays-deleted",
        "coordinator/state/snapshot.py",
        "if kv.key > last",
        "if keyspace.get(kv.key) is None",
        "tests/unit/tools/recovery/test_salvage.py",
    ),
    Mutation(
        "results-in-a-damaged-snapshot-hold-back-no-write",
        "coordinator/state/snapshot.py",
        "if stopped_in <= Section.CHANGES:",
        "if False:",
        "tests/unit/tools/recovery/test_salvage.py",
    ),
    Mutation(
        "older-entries-do-not-overwrite-a-damaged-snapshot",
        "coordinator/tools/recovery/salvage.py",
        ">= fragment.time_ms",
        ">= 0",
        "tests/unit/tools/recovery/test_salvage.py",
    ),
    Mutation(
        "users-from-older-data-are-named",
        "coordinator/tools/recovery/fragments.py",
        "not self._has_users",
        "False",
        "tests/unit/tools/recovery/test_salvage.py",
    ),
    Mutation(
        "salvage-keeps-authentication-on",
        "coordinator/tools/recovery/salvage.py",
        "    machine.accounts.enabled |= suspended\n",
        "",
        "tests/unit/tools/recovery/test_salvage.py",
    ),
    Mutation(
        "an-outdated-member-is-no-survivor",
        "coordinator/tools/recovery/plan.py",
        " and folder.position == best.position",
        "",
        "tests/unit/tools/recovery/test_plan.py",
    ),
    Mutation(
        "a-member-that-abstains-makes-no-majority",
        "coordinator/tools/recovery/plan.py",
        " if usable[each].admits(voters[0].id, best.position)",
        "",
        "tests/unit/tools/recovery/test_plan.py",
    ),
    Mutation(
        "a-bare-majority-starts-first",
        "coordinator/tools/recovery/plan.py",
        "voters[:majority]",
        "voters",
        "tests/unit/tools/recovery/test_plan.py",
    ),
    Mutation(
        "the-cluster-id-tells-copies-apart",
        "coordinator/tools/recovery/histories.py",
        "len({one.cluster_id, other.cluster_id} - {0}) > 1",
        "False",
        "tests/unit/tools/recovery/test_plan.py",
    ),
    Mutation(
        "replaced-entries-hide-no-gap",
        "coordinator/tools/recovery/salvage.py",
        "history.may_be_replaced(index)",
        "False",
        "tests/unit/tools/recovery/test_plan.py",
    ),
    Mutation(
        "replaced-entries-hide-no-lost-end",
        "coordinator/tools/recovery/salvage.py",
        "term > found.term > 0",
        "False",
        "tests/unit/tools/recovery/test_plan.py",
    ),
    Mutation(
        "a-learner-counts-as-a-copy",
        "coordinator/tools/recovery/advice.py",
        "len(each.member_set.members)",
        "len(each.member_set.voters)",
        "tests/unit/tools/recovery/test_plan.py",
    ),
    Mutation(
        "forcing-a-cluster-looks-for-newer-data",
        "coordinator/tools/recovery/command.py",
        "_warn(newer_data(Path(data_dir),",
        "str(newer_data(Path(data_dir),",
        "tests/unit/tools/recovery/test_nearby.py",
    ),
    Mutation(
        "a-restore-warns-of-newer-data",
        "coordinator/tools/recovery/command.py",
        "    warn_of_newer_data(Path(snapshot), settings)\n",
        "",
        "tests/unit/tools/recovery/test_nearby.py",
    ),
    Mutation(
        "an-empty-folder-counts-as-unread",
        "coordinator/tools/recovery/histories.py",
        " if folder.position[1] > 1",
        "",
        "tests/unit/tools/recovery/test_plan.py::test_the_plan_names_the_members_of_which_nothing_was_read",
    ),
    Mutation(
        "a-gap-may-hide-newer-writes",
        "coordinator/tools/recovery/nearby.py",
        "> kept or best.losses",
        "> kept",
        "tests/unit/tools/recovery/test_nearby.py::test_a_longer_log_with_a_gap_counts_whatever_its_revision",
    ),
]
