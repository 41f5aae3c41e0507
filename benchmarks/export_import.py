"""Checks that export and import take linear time and little memory: `python benchmarks/export_import.py`.

For each size, `coordctl` imports a file into an empty node and exports it again. The measure is the CPU time of
`coordctl` and the node together, which other programs on the machine hardly change.
"""

from __future__ import annotations

import argparse
import filecmp
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.comparison.usage import cpu_s
from tests.cluster.harness import Cluster

GROWTH = 10
FACTOR_MAX = 15
MEMORY_BYTES_MAX = 200 * 10**6


def measure(keys: int, folder: Path) -> tuple[float, int]:
    """Returns the CPU time of a round trip in seconds, and the most memory that `coordctl` took."""
    source, copy = folder / "source.jsonl", folder / "copy.jsonl"
    with source.open("w") as file:
        for number in range(keys):
            file.write(
                f'{{"key":"/big/{number // 1000:04}/{number:08}","value":"{number:0100}"}}\n'
            )
        file.write(f'{{"total":{keys}}}\n')
    cluster, total_s, memory_bytes = Cluster(folder / "cluster"), 0.0, 0
    try:
        cluster.start(1)
        nodes = [node.pid or 0 for node in cluster.nodes]
        for words in (("import", str(source)), ("export", "/big/", str(copy))):
            before_s, began_s = cpu_s(nodes), time.monotonic()
            command = [sys.executable, "-m", "coordinator_client.cli", *words]
            options = ["--endpoints", cluster.endpoints[0], "--timeout", "60"]
            with subprocess.Popen([*command, *options], stdout=subprocess.DEVNULL) as process:
                _, status, usage = os.wait4(process.pid, 0)
            if status:
                sys.exit(f"coordctl {words[0]} failed")
            own_s, node_s = usage.ru_utime + usage.ru_stime, cpu_s(nodes) - before_s
            total_s, memory_bytes = (
                total_s + own_s + node_s,
                max(memory_bytes, usage.ru_maxrss * 1024),
            )
            print(
                f"{words[0]} of {keys:,} keys: {time.monotonic() - began_s:.1f} s; CPU time of coordctl "
                f"{own_s:.1f} s, of the node {node_s:.1f} s; coordctl took {usage.ru_maxrss * 1024 / 1e6:.0f} MB"
            )
    finally:
        cluster.close()
    if not filecmp.cmp(source, copy, shallow=False):
        sys.exit("the export differs from what was imported")
    return total_s, memory_bytes


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--keys", type=int, default=500_000, help="number of keys in the larger of the two runs"
    )
    keys, results = parser.parse_args().keys, []
    for count in (keys // GROWTH, keys):
        with tempfile.TemporaryDirectory() as folder:
            results.append(measure(count, Path(folder)))
    (small_s, _), (large_s, memory_bytes) = results
    print(
        f"{GROWTH} times the keys take {large_s / small_s:.1f} times as long (target: at most {FACTOR_MAX})"
    )
    print(
        f"coordctl takes {memory_bytes / 1e6:.0f} MB (target: below {MEMORY_BYTES_MAX / 1e6:.0f})"
    )
    return int(large_s > FACTOR_MAX * small_s or memory_bytes >= MEMORY_BYTES_MAX)


if __name__ == "__main__":
    sys.exit(main())
