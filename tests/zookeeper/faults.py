"""Kills and pauses the nodes of a cluster while ZooKeeper's clients work with it."""

import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence

from tests.cluster.harness import Cluster

PAUSE_S = 3.0
"""How long a node is paused: longer than an election, and much shorter than the clients' session timeouts."""
WAIT_S = 240
QUICK_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]


def addresses(cluster: Cluster) -> str:
    """Returns the connection string of a cluster."""
    return ",".join(node.gateways["zookeeper"] for node in cluster.nodes)


def quick(java: Sequence[str], *options: str) -> list[str]:
    """Returns the command `java` with `options` added, and with the options that speed up the JVM's start."""
    return [java[0], *QUICK_JVM, *options, *java[1:]]


def disturb(cluster: Cluster, progress: Callable[[], None]) -> None:
    """Kills the leader, pauses the next leader, and kills the other nodes in turn, so every client loses its node.

    `progress` is called while a node is down, and must return once the clients have made progress.
    """
    first = cluster.leader(WAIT_S)
    cluster.kill(first)
    progress()
    cluster.recover()
    paused = cluster.leader(WAIT_S)
    cluster.pause(paused)
    time.sleep(PAUSE_S)
    cluster.resume(paused)
    progress()
    for other in {1, 2, 3} - {first}:
        cluster.kill(other)
        progress()
        cluster.recover()
    progress()


class Program:
    """A client that works until its input ends, and then checks its results and prints "ok".

    For each line of its input, it prints "progress" once it has completed another round of its work.
    """

    def __init__(self, command: Sequence[str], **options) -> None:
        self._errors = tempfile.TemporaryFile("w+")  # noqa: SIM115  # closed on exit
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=self._errors, text=True, **options
        )

    def __enter__(self) -> Program:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.communicate()
        self._errors.close()

    def progress(self) -> None:
        print(file=self._process.stdin, flush=True)
        assert self._process.stdout.readline() == "progress\n", self._complaints()

    def finish(self) -> str:
        """Ends the input; returns what the program printed after "ok"."""
        try:
            output = self._process.communicate(timeout=WAIT_S)[0]
        except subprocess.TimeoutExpired:
            output = "nothing"
        assert self._process.returncode == 0 and output.startswith("ok"), self._complaints()
        return output.removeprefix("ok").strip()

    def _complaints(self) -> str:
        self._errors.seek(0)
        return self._errors.read()[-5000:]


def run_disturbed(cluster: Cluster, command: Sequence[str], **options) -> str:
    """Runs a `Program`, whose last argument is the connection string, through all faults."""
    with Program([*command, addresses(cluster)], **options) as program:
        program.progress()
        disturb(cluster, program.progress)
        return program.finish()
