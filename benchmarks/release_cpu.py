"""Compares the CPU time of a put, a get, a balanced request and a free lock with that of an earlier commit.

Each version has three nodes, and a client that calls their leader. The versions take turns in short slices, because the
machine's speed varies. The study exits with 1 if a call costs client and nodes together over 5 % more than before,
or if an idle node takes over 5 % more memory.
"""

import os
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.comparison import release_caller
from benchmarks.comparison.options import StudyParser
from benchmarks.comparison.security import SECURE_HELP, Login, enable_users
from benchmarks.comparison.usage import cpu_s, resident_mib
from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator_client import connect
from tests.faults import releases
from tests.support.ports import find_base_port

WORKLOADS = (
    ("put", 1, 200),
    ("put", 64, 30),
    ("get", 1, 400),
    ("get", 64, 100),
    ("http", 1, 300),
    ("lock", 1, 100),
)
"""Each workload has an operation, a number of callers, and the number of calls that each makes in a slice."""
RATIO_MAX = 1.05


class Version:
    """A cluster and a client that both run the code in `source`, until `stack` is closed."""

    def __init__(self, stack: ExitStack, source: Path, folder: Path, *, secure: bool) -> None:
        environment = os.environ | releases.environment(source)
        start = [sys.executable, "-m", "coordinator", "cluster", "start", "--detach"]
        start += [f"--data-dir={folder}", f"--base-port={find_base_port(3)}"]
        if secure:
            start.append("--tls")
        subprocess.run(start, cwd=source, env=environment, check=True, stdout=subprocess.DEVNULL)
        cluster = LocalCluster(folder)
        stack.callback(cluster.stop)
        cluster.refresh()
        self._pids = [node.pid for node in cluster.nodes if node.pid]
        first = cluster.nodes[0].client
        root, user = enable_users(folder, first, Login.CERTIFICATE if secure else Login.NONE)
        with connect(first, tls=root.tls) as client:
            leader = next(each.client_address for each in client.members() if each.leader)
        call = [sys.executable, "-P", release_caller.__file__, leader]
        if user.tls:
            call += map(str, (user.tls.ca_file, user.tls.cert_file, user.tls.key_file))
        pipe = subprocess.PIPE
        caller = subprocess.Popen(call, env=environment, stdin=pipe, stdout=pipe, text=True)
        stack.enter_context(caller)
        assert caller.stdin and caller.stdout
        self._orders, self._results = caller.stdin, caller.stdout
        self.name = self._results.readline().strip()

    def memory_mib(self) -> float:
        return statistics.mean(map(resident_mib, self._pids))

    def cpu_us(self, operation: str, callers: int, count: int) -> tuple[float, float]:
        """Runs a slice, and returns the CPU time of one call in the client and in all nodes."""
        before_s, calls = cpu_s(self._pids), callers * count
        print(operation, callers, count, file=self._orders, flush=True)
        client_s = float(self._results.readline())
        return client_s / calls * 1e6, (cpu_s(self._pids) - before_s) / calls * 1e6


def compare(old: Version, new: Version, workload: tuple[str, int, int], slices: int) -> float:
    """Prints a row of mean times, and returns the median ratio of neighbouring slices."""
    found: dict[Version, list[tuple[float, float]]] = {old: [], new: []}
    for version in found:
        version.cpu_us(*workload)  # The first slice only warms up.
    for number in range(slices):
        for version in (old, new) if number % 2 else (new, old):
            found[version].append(version.cpu_us(*workload))
    ratio = statistics.median(sum(b) / sum(a) for a, b in zip(found[old], found[new], strict=True))
    means = [statistics.mean(each[side] for each in found[v]) for side in (0, 1) for v in found]
    print(f"{workload[0]:5}{workload[1]:7}", *(f"{us:11.1f}" for us in means), f"{ratio:6.3f}")
    return ratio


def main() -> int:
    parser = StudyParser(description=__doc__.partition("\n")[0])
    parser.add_argument("commit", help="the commit to compare this checkout with")
    parser.add_argument("--slices", type=int, default=30, help="slices of each version and row")
    parser.add_argument("--secure", action="store_true", help=SECURE_HELP)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        source = releases.unpack(options.commit, Path(name, "source"))
        if source is None:
            parser.error(f"the history does not contain {options.commit}")
        old = Version(stack, source, Path(name, "old"), secure=options.secure)
        new = Version(stack, releases.TOP, Path(name, "new"), secure=options.secure)
        print(f"Old: {old.name}. New: {new.name}. Times are µs of CPU for a call.")
        old_mib, new_mib = old.memory_mib(), new.memory_mib()
        print(
            f"An idle node takes {old_mib:.1f} MiB in the old version, and {new_mib:.1f} in the new."
        )
        print("call callers  old client  new client   old nodes   new nodes  ratio")
        ratios = [compare(old, new, each, options.slices) for each in WORKLOADS]
        print(f"After these calls, it takes {old.memory_mib():.1f} and {new.memory_mib():.1f} MiB.")
        return int(max(*ratios, new_mib / old_mib) > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
