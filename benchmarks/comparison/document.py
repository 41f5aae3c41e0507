"""Writes the results of a run into README.md, the manual and benchmarks/README.md.

The figures are inserted into hand-written pages, between the comments `BEGIN` and `END`. The manual gets a summary, and
benchmarks/README.md gets the details with two plots. The table of crashed programs begins with `BEGIN_CRASHES` and
names the run that it comes from, so that it can be measured and written alone. The same is true of README.md's headline
figures and their details, which are measured in the secure mode and begin with `BEGIN_SECURE`.
"""

import os
import platform
import re
import subprocess
import sys
import sysconfig
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from statistics import median

from benchmarks.comparison.crashes import CRASHED, KILLS, WAYS
from benchmarks.comparison.report import (
    OURS,
    Results,
    is_behind,
    ratio,
    shown_median,
    shown_spread,
    table,
)
from benchmarks.comparison.runs import KEYS, Run, joined
from benchmarks.comparison.systems import JAR, etcd_program
from coordinator import __version__
from tests.clients.packages import CACHE
from tests.consul.servers import VERSION as CONSUL_VERSION

BEGIN, END = "<!-- `make bench ARGS=--write` writes this. -->\n", "<!-- End of the figures. -->\n"
BEGIN_CRASHES = "<!-- `make bench ARGS='--workloads crashed --write'` writes this. -->\n"
BEGIN_SECURE = "<!-- `make bench ARGS='--secure --write'` writes this. -->\n"
MANUAL, DETAILS = "docs/operate/performance.md", "benchmarks/README.md"
PLOTS = Path("docs/images/benchmarks")
LIBRARIES = ("grpcio", "uvloop", "kazoo")
SYSTEMS = {"coordinator": "Coordinator", "etcd": "etcd", "zookeeper": "ZooKeeper"}

RATES = {
    "put, 1 caller": "Writes, 1 caller",
    "put, 64 callers": "Writes, 64 callers",
    "linearizable get, 1 caller": "Linearizable reads, 1 caller",
    "linearizable get, 64 callers": "Linearizable reads, 64 callers",
    "local get, 64 callers": "Local reads, 64 callers",
    "compare-and-set, 64 callers, a key each": "Compare-and-set, 64 callers",
}
GAPS = {
    "gap of writes, leader killed": "Writes resume after the leader is killed",
    "gap of writes, leader paused": "Writes resume after the leader hangs",
}
SAME_CLIENT = {
    "unary put, 64 callers, h2load": "Writes, 64 callers, the same client for both",
    "unary linearizable get, 64 callers, h2load": "Linearizable reads, 64 callers, the same client for both",
    "unary put, 64 connections, h2load": "Writes, 64 connections, the same client for both",
    "unary linearizable get, 64 connections, h2load": "Linearizable reads, 64 connections, the same client for both",
}
SUMMARY = {
    **RATES,
    **SAME_CLIENT,
    "put to event, 1,000 watchers, 2 puts/s": "A change reaches the median of 1,000 watchers",
    "events to 1,000 watchers": "Throughput to 1,000 watchers",
    "cores while 5,000 sessions are held": "CPU use with 5,000 sessions",
    **GAPS,
    "leader's disk hangs": "Writes resume after the leader's disk hangs",
    "leader's disk is slow": "Writes are fast again after the leader's disk slows down",
    f"recovery of a node with {KEYS:,} keys": f"Restart of a node with {KEYS:,} keys",
    "memory per node, 100,000 keys of 128 B": "Memory of a node with 100,000 keys",
    "idle CPU of three nodes": "CPU use of three idle nodes",
}
"""The rows that matter most for choosing a system, with their titles in the manual."""
HEADLINES = (
    "put, 64 callers",
    "linearizable get, 64 callers",
    *SAME_CLIENT,
    "put to event, 1,000 watchers, 2 puts/s",
    "gap of writes, leader killed",
    "memory per node, 100,000 keys of 128 B",
)
"""The rows of README.md."""
SECURE_ROWS = (*HEADLINES, "compare-and-set, 64 callers, one key")
"""The rows that are published in the secure mode."""
READING = (
    "Figures are medians. A ratio is Coordinator's result divided by the other's in alternating turns, with its 95 %\n"
    "confidence interval. If that includes 1, the row does not show which system is ahead."
)
VARIANTS = (
    "put, 16 callers",
    "put, 1024 callers",
    "9 linearizable gets to a put, 64 callers",
    "unary put, 64 callers",
    "unary put, 256 callers",
    "unary linearizable get, 64 callers",
    "unary local get, 64 callers",
    "unary put, 256 callers, h2load",
    "unary local get, 64 callers, h2load",
    "server CPU per unary put",
    "unary echo, 64 callers, h2load",
    "events to 1,000 watchers, a stream each",
    "events to 100 watchers",
    "ZooKeeper's multi of two sets, 64 callers",
    "ZooKeeper's create beside 100,000 children, 64 callers",
)
"""Rows that only vary another row. They are published only if another system is ahead in them."""


@dataclass(frozen=True)
class Plot:
    """A bar chart of some rows that have the same unit."""

    file: str
    title: str
    axis: str
    rows: Mapping[str, str]


FIGURES = (
    Plot(
        "throughput.svg",
        "Throughput of three nodes",
        "operations per second (more is better)",
        RATES,
    ),
    Plot(
        "failover.svg",
        "Time without writes when the leader fails",
        "seconds (less is better)",
        GAPS,
    ),
)


def version_of(system: str) -> str:
    """Returns the name and version of an installed system."""
    if system == "etcd":
        told = subprocess.check_output([etcd_program(), "--version"], text=True)
        return told.splitlines()[0].replace(" Version:", "")
    if system == "zookeeper":
        jars = sorted(path.stem for path in JAR.parent.glob("zookeeper-[0-9]*.jar"))
        return " ".join(jars).replace("zookeeper-", "ZooKeeper ") or "ZooKeeper"
    if system == "consul":
        return f"Consul {CONSUL_VERSION}"
    if system == "eureka":
        jars = [path.stem for path in (CACHE / "eureka-server" / "lib").glob("eureka-core-[0-9]*")]
        return " ".join(jars).replace("eureka-core-", "Eureka ")
    return f"Coordinator {__version__}"


def _python() -> str:
    """Names the Python that runs nodes and clients."""
    optimized = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
    traits = ["conda-forge"] * ("conda-forge" in sys.version) + [
        "optimized" if optimized else "built without `--enable-optimizations`"
    ]
    return f"Python {platform.python_version()} ({', '.join(traits)})"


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
        f"{_python()}, {libraries}",
    ]


def summary(results: Results, units: Mapping[str, str], rows: Mapping[str, str]) -> str:
    """Returns a table of some rows, with a column for each system that was measured, and for each peer's ratio."""
    systems = [system for system in SYSTEMS if any(system in by for by in results.values())]
    peers = [system for system in systems if system != OURS]
    titles = [*map(SYSTEMS.get, systems), *(f"ratio to {SYSTEMS[peer]}" for peer in peers)]
    lines = [f"| | {' | '.join(map(str, titles))} |", "|---|" + "---:|" * len(titles)]
    for row, title in rows.items():
        if row in results:
            cells = [shown_median(results[row].get(system, ())) for system in systems]
            cells += (str(ratio(results[row], peer) or "") for peer in peers)
            lines.append(f"| {title} ({units[row]}) | {' | '.join(cells)} |")
    return "\n".join(lines)


def details(results: Results, units: Mapping[str, str]) -> str:
    """Returns the table of benchmarks/README.md."""
    published = {
        row: samples
        for row, samples in results.items()
        if row not in VARIANTS or is_behind(samples, units[row])
    }
    return table(published, units, targets=False)


def _values(results: Results, row: str, system: str) -> list[float]:
    return [sample.value for sample in results.get(row, {}).get(system, ())]


def draw(results: Results, plot: Plot, folder: Path) -> None:
    """Writes a plot. The same results give the same bytes."""
    import matplotlib  # only benchmarks install it

    matplotlib.use("svg")
    matplotlib.rcParams.update({"svg.hashsalt": "benchmarks", "svg.fonttype": "none"})
    import matplotlib.pyplot as plt

    figure, axes = plt.subplots(figsize=(6, 0.6 + 0.65 * len(plot.rows)))
    height = 0.8 / len(SYSTEMS)
    for number, (system, name) in enumerate(SYSTEMS.items()):
        found = {at: _values(results, row, system) for at, row in enumerate(plot.rows)}
        found = {at: values for at, values in found.items() if values}
        spread = [
            [median(values) - min(values) for values in found.values()],
            [max(values) - median(values) for values in found.values()],
        ]
        places = [at + (number + 0.5) * height - 0.4 for at in found]
        axes.barh(places, list(map(median, found.values())), height, xerr=spread, label=name)
    axes.set_yticks(range(len(plot.rows)), plot.rows.values())
    axes.invert_yaxis()
    axes.set_title(plot.title)
    axes.set_xlabel(plot.axis)
    axes.legend(loc="upper right", frameon=False)
    folder.mkdir(parents=True, exist_ok=True)
    figure.savefig(folder / plot.file, metadata={"Date": None}, bbox_inches="tight")
    plt.close(figure)


def _caption(mode: str, facts: list[str]) -> str:
    peers = " and ".join(fact for fact in facts if fact.startswith(("etcd ", "ZooKeeper ")))
    return f"{mode}\n{READING}\nMeasured beside {peers} on {facts[-1]}."


def write_secure(results: Results, units: Mapping[str, str], facts: list[str], root: Path) -> None:
    """Like `write_pages`, for the figures of the secure mode."""
    run = "\n".join(f"- {fact}" for fact in facts[:-1])
    caption = _caption("Secure mode: TLS for clients and peers, and a user who is not root.", facts)
    headlines = summary(results, units, {row: SUMMARY[row] for row in HEADLINES})
    for name, parts in {
        "README.md": [caption, headlines],
        DETAILS: [caption, run, details(results, units)],
    }.items():
        _replace(root / name, BEGIN_SECURE, parts)


def write_pages(results: Results, units: Mapping[str, str], facts: list[str], root: Path) -> None:
    """Replaces the figures of the plain mode in the pages below `root`. `facts` is the result of `facts_of`."""
    run = "\n".join(f"- {fact}" for fact in facts[:-1])
    plots = [f"![{plot.title}](../{PLOTS.as_posix()}/{plot.file})" for plot in FIGURES]
    caption = _caption("Plain mode: no TLS and no authentication.", facts)
    versions = ", ".join(fact for fact in facts if fact.startswith(tuple(SYSTEMS.values())))
    short = f"Plain mode, without TLS and users: {versions}.\n{READING}"
    for name, parts in {
        MANUAL: [short, summary(results, units, SUMMARY)],
        DETAILS: [caption, run, *plots, details(results, units)],
    }.items():
        _replace(root / name, BEGIN, parts)


def write_crashes(runs: Sequence[Run], root: Path) -> None:
    """Replaces the table of crashed programs in benchmarks/README.md below the root of the project."""
    runs = [run for run in runs if CRASHED in run.samples]
    samples = joined(runs, [CRASHED])[CRASHED]
    versions = {name: version for run in runs for name, version in run.versions.items()}
    rounds = len(samples[OURS])
    rows = {
        "": [versions[name] for name in WAYS],
        "Callers stop getting a crashed program (s)": [
            shown_spread(samples[name]) for name in WAYS
        ],
        "The program's client": [way.client for way in WAYS.values()],
        "Its settings": [way.settings for way in WAYS.values()],
    }
    lines = [f"| {title} | {' | '.join(cells)} |" for title, cells in rows.items()]
    lines.insert(1, "|---|" + "---|" * len(WAYS))
    caption = (
        f"Measured on {max(run.date for run in runs)}, `make bench ARGS='--workloads crashed --rounds {rounds}'`: "
        f"the median of {KILLS} crashes in each round,\nwith the lowest and the highest of the {rounds} rounds."
    )
    machine = "\n".join(f"- {fact}" for fact in runs[0].conditions.machine)
    _replace(root / DETAILS, BEGIN_CRASHES, ["\n".join(lines), caption, machine])


def _replace(page: Path, begin: str, parts: list[str]) -> None:
    before, rest = page.read_text(encoding="utf-8").split(begin)
    figures = "".join(f"\n{part}\n" for part in parts)
    page.write_text(f"{before}{begin}{figures}\n{rest[rest.index(END) :]}", encoding="utf-8")


def write(results: Results, units: Mapping[str, str], facts: list[str], root: Path) -> None:
    """Writes the figures and the plots."""
    write_pages(results, units, facts, root)
    for plot in FIGURES:
        draw(results, plot, root / PLOTS)
