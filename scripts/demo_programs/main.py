"""Shows how services find each other, and how quickly they notice that an instance has ended."""

import argparse
import os
import queue
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from coordinator.tools.localcluster.cluster import LocalCluster
from coordinator.tools.localcluster.layout import (
    EXIT_FAILED,
    ClusterError,
    find_base_port,
    plan_nodes,
)
from coordinator.tools.localcluster.terminal import colour
from scripts.demo_programs import events
from scripts.environment import ROOT

BASE_PORT_DEFAULT = 2379
BASE_PORTS = range(BASE_PORT_DEFAULT, 12379, 100)
TIMEOUT_S = 20.0
PAUSE_S = 1.5
"""The pause between two steps, during which orders are paid and users can read the output."""
NAME_WIDTH = 10
COLOURS = {"cluster": 36, "orders": 33, "payments": 35, "": 1}


class DemoError(Exception):
    """A program did not do what it should."""


class Programs:
    """Runs the other programs, and prints the events that they report."""

    def __init__(self, endpoints: str) -> None:
        self._started_s = time.monotonic()
        self._endpoints = endpoints
        self._running: dict[str, subprocess.Popen[str]] = {}
        self._events: queue.Queue[tuple[float, str, str]] = queue.Queue()

    def start(self, name: str, module: str, *arguments: str) -> None:
        """Starts a program."""
        self._running[name] = program = subprocess.Popen(
            [sys.executable, "-m", f"scripts.demo_programs.{module}", *arguments, self._endpoints],
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            # With its own session, the program does not get Ctrl-C. Only this process does, and it then ends the
            # programs.
            start_new_session=True,
            env=os.environ | {"PYTHONUNBUFFERED": "1"},
        )
        threading.Thread(target=self._read, args=(name, program), daemon=True).start()

    def _read(self, name: str, program: subprocess.Popen[str]) -> None:
        assert program.stdout is not None
        for line in program.stdout:
            time_s, text = events.parse(line)
            self._events.put((time_s, name, text))

    def kill(self, name: str) -> float:
        """Ends a program with SIGKILL; returns the time of the signal."""
        program = self._running.pop(name)
        now = time.monotonic()
        program.kill()
        program.wait()
        return now

    def stop(self, name: str) -> float:
        """Ends a program with SIGTERM, so that it deregisters first; returns the time of the signal."""
        program = self._running.pop(name)
        now = time.monotonic()
        program.terminate()
        program.wait(TIMEOUT_S)
        return now

    def show(self, name: str, text: str, time_s: float | None = None) -> None:
        """Prints an event."""
        at_ms = ((time_s or time.monotonic()) - self._started_s) * 1000
        code = COLOURS.get(name.partition("-")[0], 0)
        print(f"{at_ms:7.0f} ms  {colour(f'{name:<{NAME_WIDTH}}', code)}  {text}", flush=True)

    def show_events(self, seconds: float) -> None:
        """Prints all events for some time."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            try:
                self._show_next(left)
            except queue.Empty:
                return

    def wait_for(self, name: str, beginning: str) -> float:
        """Prints events until `name` reports one that starts with a text; returns the time of that event."""
        end = time.monotonic() + TIMEOUT_S
        while True:
            try:
                time_s, reporter, text = self._show_next(max(0.0, end - time.monotonic()))
            except queue.Empty:
                raise DemoError(
                    f"{name} did not report within {TIMEOUT_S:.0f} seconds: {beginning}"
                ) from None
            if reporter == name and text.startswith(beginning):
                return time_s

    def _show_next(self, timeout_s: float) -> tuple[float, str, str]:
        time_s, name, text = self._events.get(timeout=timeout_s)
        self.show(name, text, time_s)
        return time_s, name, text

    def close(self) -> None:
        for program in self._running.values():
            program.kill()
            program.wait()


def run_services(programs: Programs) -> None:
    """Starts, kills and stops instances of the payment service, and measures when the order service notices."""
    programs.start("orders", "orders")
    programs.wait_for("orders", "watches")
    for name in ("payments-1", "payments-2"):
        programs.start(name, "payments", name)
        programs.wait_for("orders", f"found {name}")
    programs.show_events(PAUSE_S)

    programs.show("", "kill -9 payments-1")
    killed_s = programs.kill("payments-1")
    gone_s = programs.wait_for("orders", "payments-1 is gone")
    programs.show("", f"orders noticed {(gone_s - killed_s) * 1000:.0f} ms after the kill")
    programs.show_events(PAUSE_S)

    programs.show("", "start payments-3")
    programs.start("payments-3", "payments", "payments-3")
    programs.wait_for("orders", "found payments-3")
    programs.show_events(PAUSE_S)

    programs.show("", "stop payments-2 (SIGTERM)")
    stopped_s = programs.stop("payments-2")
    gone_s = programs.wait_for("orders", "payments-2 is gone")
    programs.show("", f"orders noticed {(gone_s - stopped_s) * 1000:.0f} ms after the signal")
    programs.show_events(PAUSE_S)


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/demo", description=__doc__)
    parser.add_argument(
        "--data-dir", type=Path, help="folder of the cluster (default: a temporary one)"
    )
    parser.add_argument(
        "--base-port", type=int, help="first port of the cluster (default: free ports)"
    )
    return parser.parse_args(arguments)


def run(folder: Path, base_port: int | None) -> None:
    cluster = LocalCluster(folder)
    port = base_port or find_base_port(3, BASE_PORTS)
    endpoints = ",".join(node.client for node in plan_nodes(folder, 3, port))
    programs = Programs(endpoints)
    programs.show("cluster", "starting three nodes, each in its own process")
    try:
        cluster.start(3, port)
        leader = cluster.wait_leader()
        programs.show("cluster", f"elected {leader} as leader; all three serve: {endpoints}")
        run_services(programs)
    finally:
        programs.close()
        cluster.stop()
    programs.show("", "done; `make run` starts a cluster for you to use")


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    try:
        with tempfile.TemporaryDirectory(prefix="coordinator-demo-") as folder:
            run(options.data_dir or Path(folder) / "cluster", options.base_port)
    except (ClusterError, DemoError) as error:
        print(f"scripts/demo: {error}", file=sys.stderr)
        return EXIT_FAILED
    except KeyboardInterrupt:
        return EXIT_FAILED
    return 0
