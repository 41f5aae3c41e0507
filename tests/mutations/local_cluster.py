"""Mutations of how the local cluster tells its own nodes from other processes."""

from tests.mutations.mutation import Mutation


def of(name: str, old: str, new: str) -> Mutation:
    file = "coordinator/tools/localcluster/launch.py"
    return Mutation(name, file, old, new, "tests/unit/tools/localcluster/test_launch.py")


TOKEN = 'f"--cluster-token={token}" in psutil.Process(pid).cmdline()'

MUTATIONS = [
    of("a-local-node-is-found-by-its-token", TOKEN, "False"),
    of("a-reused-pid-is-no-local-node", TOKEN, "True"),
    of("a-zombie-is-no-local-node", "process.status() not in _EXITED", "True"),
]
