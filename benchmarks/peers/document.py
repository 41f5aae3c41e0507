"""Writes the results of a run as a page of the documentation, with plots."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from statistics import median

from benchmarks.peers.report import Results, table
from benchmarks.peers.systems import JAR

PAGE = Path("docs/reference/benchmarks.md")
PLOTS = Path("docs/images/benchmarks")
LIBRARIES = ("grpcio", "uvloop", "kazoo")
INTRODUCTION = """# Benchmarks

This page compares Coordinator with etcd and ZooKeeper. Each system runs three nodes on the same machine. The systems
are measured one at a time, in alternating rounds. `make bench` repeats the comparison on your machine.

Every system keeps its default durability: a write is acknowledged when a majority of the nodes has it on disk. Values
have 128 bytes. Clients and servers share the machine, so a slower client lowers the rate of its server too. The
servers' processor time per operation depends less on the client.

Each system is called by the fastest available Python client: Coordinator by its client library, etcd by stubs of
`grpc.aio`, and ZooKeeper by a minimal asyncio client. Rows with the system "kazoo" use ZooKeeper's usual Python client
instead.

- **Gets and ranges.** A linearizable get from ZooKeeper is a `sync` and a read, sent together. A range is a list of
  names and a read for each name.
- **Watchers** are distributed over 8 clients. An event from ZooKeeper contains no value, so each watcher reads the
  value. For rates of events, a writer puts as fast as the events are delivered. "A stream each" means that each
  watcher has its own stream of etcd's API, opened by a minimal asyncio client.
- **Sessions** have a TTL of 5 s. The expiry lag is the time from the end of a session's TTL until a watcher sees that
  its key is deleted. All sessions expire at the same time.
- **The gap of writes** is the longest time without an acknowledged write, while a writer puts every 10 ms. A client
  that only knows one member tries the next one after 0.3 s without a response.
- **Unary calls** are calls of etcd's API with one operation each, sent to the leader of etcd or Coordinator. The
  client is `grpc.aio`, or h2load, a C program of nghttp2 that uses less processor time, with 4 connections. The system
  "grpcio" is Coordinator with grpcio's server instead of its own. The echo is a call that does nothing.
- **Compiled modules.** The system "compiled" has [compiled modules](../start/install.md#compiled-modules).
- **Users.** The system "users off" is Coordinator without authentication. In the same rows, the system "coordinator"
  is the same cluster, called by a user with ten roles.
- **Ratios** are Coordinator's median divided by that of the other system. For puts by one caller, they compare the
  time (`p50 ms`), so less is better. Some are followed by the project's target, and whether Coordinator meets it.
  [performance.md](../develop/performance.md#missed-targets) explains each missed target, with profiles.
"""


def systems_measured(systems: list[str]) -> list[str]:
    """Returns the versions of the measured systems."""
    lines = [f"Coordinator {version('raft-coordinator')}"]
    if "etcd" in systems:
        told = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=False)
        lines.append(
            told.stdout.splitlines()[0].replace(" Version:", "") if told.stdout else "etcd"
        )
    if "zookeeper" in systems:
        jars = sorted(path.stem for path in JAR.parent.glob("zookeeper-[0-9]*.jar"))
        lines.append(" ".join(jars).replace("zookeeper-", "ZooKeeper ") or "ZooKeeper")
    return lines


def _version(library: str) -> str:
    try:
        return f"{library} {version(library)}"
    except PackageNotFoundError:
        return f"no {library}"


def machine() -> list[str]:
    """Returns a description of the machine and the libraries."""
    cpu = re.search(r"^model name\s*:\s*(.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    memory = re.search(r"^MemTotal:\s*(\d+) kB", Path("/proc/meminfo").read_text(), re.MULTILINE)
    gib = f"{int(memory[1]) / 2**20:.0f} GiB" if memory else "memory unknown"
    model = cpu[1] if cpu else platform.machine()
    libraries = ", ".join(_version(name) for name in LIBRARIES)
    return [
        f"{os.cpu_count()} cores ({model}), {gib}, {platform.system()} {platform.release()}",
        f"Python {platform.python_version()}, {libraries}",
    ]


def page(results: Results, units: Mapping[str, str], facts: list[str], plots: list[str]) -> str:
    """Returns the page; `plots`: file names in the folder `PLOTS`."""
    parts = [INTRODUCTION, "## All measurements\n", "".join(f"- {fact}\n" for fact in facts)]
    parts.append(table(results, units) + "\n")
    parts += [f"![{name.removesuffix('.svg')}](../images/benchmarks/{name})\n" for name in plots]
    return "\n".join(parts)


def facts_of(systems: list[str], rounds: int, seconds: float) -> list[str]:
    command = " ".join(["python", "benchmarks/run.py", *sys.argv[1:]])
    return [
        *systems_measured(systems),
        *machine(),
        f"{datetime.now(UTC):%Y-%m-%d}, `{command}`: {rounds} rounds, {seconds:g} s for each loop",
    ]


def file_name(unit: str) -> str:
    return re.sub(r"[^a-z]+", "-", unit.lower()).strip("-") + ".svg"


def draw(results: Results, units: Mapping[str, str], folder: Path) -> list[str]:
    """Writes a plot for each unit, and returns their file names. The same results give the same bytes."""
    import matplotlib  # only benchmarks install it

    matplotlib.use("svg")
    matplotlib.rcParams["svg.hashsalt"] = "benchmarks"
    import matplotlib.pyplot as plt

    folder.mkdir(parents=True, exist_ok=True)
    names = []
    for unit in dict.fromkeys(units[row] for row in results):
        rows = [row for row in results if units[row] == unit]
        systems = list(dict.fromkeys(system for row in rows for system in results[row]))
        figure, axes = plt.subplots(figsize=(9, 1 + 0.2 * len(rows) * (len(systems) + 1)))
        height = 0.8 / len(systems)
        for number, system in enumerate(systems):
            measured = [
                (at, results[row][system])
                for at, row in enumerate(rows)
                if results[row].get(system)
            ]
            values = [[sample.value for sample in samples] for _, samples in measured]
            middles = [median(of_row) for of_row in values]
            spread = [
                [middle - min(of_row) for middle, of_row in zip(middles, values, strict=True)],
                [max(of_row) - middle for middle, of_row in zip(middles, values, strict=True)],
            ]
            places = [at + number * height for at, _ in measured]
            axes.barh(places, middles, height, xerr=spread, label=system)
        axes.set_yticks([at + 0.4 - height / 2 for at in range(len(rows))], rows)
        axes.invert_yaxis()
        axes.set_xscale("log")
        axes.set_xlabel(f"{unit} (logarithmic; bars are medians, whiskers the spread)")
        axes.legend(loc="lower left", bbox_to_anchor=(0, 1), ncols=len(systems), frameon=False)
        figure.savefig(folder / file_name(unit), metadata={"Date": None}, bbox_inches="tight")
        plt.close(figure)
        names.append(file_name(unit))
    return names


def write(results: Results, units: Mapping[str, str], facts: list[str], root: Path) -> None:
    """Writes the page and its plots below the root of the project."""
    plots = draw(results, units, root / PLOTS)
    for old in (root / PLOTS).glob("*.svg"):
        if old.name not in plots:
            old.unlink()
    (root / PAGE).write_text(page(results, units, facts, plots))
