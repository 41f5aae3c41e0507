"""Mutations that make a setup command skip its checks, or leave a machine partly changed."""

from tests.mutations.mutation import Mutation


def of_setup(name: str, module: str, old: str, new: str, test: str = "systemd") -> Mutation:
    """Returns a mutation of `coordinator/tools/setup/<module>.py` that `test_<test>.py` must detect."""
    file = f"coordinator/tools/setup/{module}.py"
    return Mutation(name, file, old, new, f"tests/unit/tools/setup/test_{test}.py")


MUTATIONS = [
    Mutation(
        "a-switch-refuses-a-release-that-is-too-old",
        "coordinator/tools/setup/programs.py",
        "_OLDEST = (0, 8)",
        "_OLDEST = (0, 0)",
        "tests/unit/tools/setup/test_systemd.py::test_a_release_that_is_too_old_is_refused_by_its_version",
    ),
    of_setup("an-installation-keeps-revocations", "systemd", "[trusted, *named]", "[]"),
    of_setup("a-needed-node-is-not-restarted", "systemd", "    members.check_dispensable()\n", ""),
    of_setup("a-failed-change-is-undone", "change", "conclude(keep=False)", "conclude(keep=True)"),
    of_setup(
        "data-that-was-used-is-not-undone",
        "change",
        "plan.final = plan.used = True",
        "plan.used = True",
        "change",
    ),
    Mutation(
        "recovered-files-keep-their-owner",
        "coordinator/tools/recovery/owner.py",
        "    folder.disk = _OwnedDisk(path, owner)\n",
        "",
        "tests/unit/tools/recovery/test_new_cluster.py",
    ),
]
