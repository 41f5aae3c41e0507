"""Runs a round of the plan, in which the systems alternate as closely as each group allows.

Each group gets new clusters, and for each of them a new client process with a clean heap. The n-th samples of a row on
different systems are neighbours in time, so they form a pair.
"""

import asyncio
import multiprocessing
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import uvloop

from benchmarks.comparison.plan import Found, Group, Scale, groups, measured
from benchmarks.comparison.systems import Servers

_cluster: tuple[Servers, Group, Scale]
"""In a client process, the cluster that it measures."""
_cleanup = ExitStack()
_runner = asyncio.Runner(loop_factory=uvloop.new_event_loop)
"""It runs all turns, because `grpc.aio` is bound to the first event loop."""


def measure_round(names: list[str], rows: list[str], scale: Scale, number: int) -> Found:
    """Measures rows on systems. The round's `number` decides which system begins."""
    found: Found = {}
    for index, group in enumerate(groups(scale.quick, scale.many_keys, scale.secure)):
        wanted = [row for row in group.units if row in rows]
        systems = [name for name in names if measured(name, group)][:: -1 if number % 2 else 1]
        if not (wanted and systems):
            continue
        print(f"  {wanted[0]}" + f", and {len(wanted) - 1} more" * (len(wanted) > 1), flush=True)
        # A turn of h2load lasts at least a second.
        turns = max(1, min(group.turns, int(scale.seconds)))
        steps = [[row] for row in wanted] if turns > 1 else [wanted]
        for together in [systems] if turns > 1 else [[name] for name in systems]:
            _take_turns(together, index, steps, replace(scale, turns=turns), found)
    return {at: samples for at, samples in found.items() if at[0] in rows}


def _take_turns(
    names: list[str], group: int, steps: list[list[str]], scale: Scale, found: Found
) -> None:
    """Starts the systems, lets them take turns at the rows of each step, and adds the samples to `found`."""
    with ExitStack() as stack:
        clients = []
        for _ in names:
            client = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
            clients.append(stack.enter_context(client))
            stack.callback(client.submit, _stop)
        starts = [c.submit(_start, n, group, scale) for c, n in zip(clients, names, strict=True)]
        for start in starts:
            start.result()
        for rows in steps:
            for _ in range(scale.turns):
                for client in clients:
                    for at, samples in client.submit(_run, rows).result().items():
                        found.setdefault(at, []).extend(samples)
                clients.reverse()


def _start(name: str, index: int, scale: Scale) -> None:
    global _cluster
    group = groups(scale.quick, scale.many_keys, scale.secure)[index]
    folder = Path(_cleanup.enter_context(tempfile.TemporaryDirectory()))
    scale = replace(scale, began_s=time.perf_counter())
    system = group.systems[name](folder / name)
    _cleanup.callback(system.stop)
    _cluster = system, group, scale


def _run(rows: list[str]) -> Found:
    global _cluster
    system, group, scale = _cluster
    _cluster = system, group, replace(scale, warm=True)

    async def run() -> Found:
        return await group.run(system, scale, rows)

    try:
        return _runner.run(run())
    except Exception as error:
        # Some errors, such as those of gRPC, can't be passed to another process, but their traceback can.
        raise RuntimeError(f"{system.name}, one of: {'; '.join(rows)}") from error


def _stop() -> None:
    _cleanup.close()
