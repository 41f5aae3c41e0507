"""Mutations of how the local cluster tells its own nodes from other processes."""

from tests.mutations.mutation import Mutation


def of(name: str, old: str, new: str) -> Mutation:
    file = "coordinator/tools/localcluster/launch.py"
    return Mutation(name, file, old, new, "tests/unit/tools/localcluster/test_launch.py")


TOKEN = 'f"--cluster-token={token}" in _ps(pid, "command").split()'

MUTATIONS = [
    of("a-local-node-is-found-in-any-time-zone", TOKEN, "False"),
    of("a-reused-pid-is-no-local-node", TOKEN, "True"),
    of("a-failure-of-ps-is-no-end", "if not _exists(pid):", "if True:"),
]
