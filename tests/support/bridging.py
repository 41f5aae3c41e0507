"""Runs a bridge process, and moves three services between its two registries while they call each other."""

import contextlib
import http.client
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Protocol

from coordinator_client import Client
from tests.support.waiting import wait_until

TIMEOUT_S = 90.0
NAMES = ("orders", "stock", "prices")


class Bridge:
    """A running bridge process and its log."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self.process = process
        self.said = log.read_text

    def wait(self, condition) -> None:
        wait_until(condition, TIMEOUT_S, self.said, poll_s=0.1)

    def wait_for(self, text: str) -> None:
        self.wait(lambda: text in self.said())

    def stop(self) -> int:
        """Sends SIGINT, like Ctrl-C; returns the exit code."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(TIMEOUT_S)


@contextlib.contextmanager
def bridging(log: Path, *arguments: str, **variables: str) -> Iterator[Bridge]:
    """Runs `coordinator` with these arguments."""
    command = [sys.executable, "-m", "coordinator", *arguments]
    with (
        log.open("wb") as output,
        subprocess.Popen(command, stderr=output, env=os.environ | variables) as process,
    ):
        try:
            yield Bridge(process, log)
            assert "Traceback" not in log.read_text(), log.read_text()
        finally:
            process.kill()
            end_cleaner(process, log)


def end_cleaner(process: subprocess.Popen[bytes], log: Path) -> None:
    """Kills the helper process that a killed bridge to Eureka leaves behind."""
    cleaner = re.search(r"process (\d+) removes", log.read_text())
    if cleaner and process.wait() < 0:
        # If the helper has exited, another process may have reused its pid, but is unlikely to be a session leader.
        with contextlib.suppress(ProcessLookupError):
            if os.getsid(pid := int(cleaner[1])) == pid:
                os.kill(pid, signal.SIGKILL)


class Interface(Protocol):
    """The operations with which a program registers and finds services in one registry."""

    def registered(self, name: str, port: int) -> contextlib.AbstractContextManager[object]: ...

    def ports(self, name: str) -> list[int]:
        """Returns the ports of the healthy instances."""


class Library:
    """Implements `Interface` with our client library."""

    def __init__(self, client: Client) -> None:
        self.client = client

    def registered(self, name: str, port: int):
        return self.client.register(name, "127.0.0.1", port, ttl_s=600)

    def ports(self, name: str) -> list[int]:
        return [each.port for each in self.client.instances(name) if each.healthy]


class Program:
    """An instance of a service. It keeps looking up the other services, and calls every instance that it finds."""

    def __init__(self, name: str, interface: Interface, failures: list[str]) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response(200, name)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.name, self.interface, self.failures = name, interface, failures
        self.rounds = 0
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self._server.server_port
        self._stop = threading.Event()
        self._caller = threading.Thread(target=self._call)
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        self.registration = contextlib.ExitStack()
        self.registration.enter_context(interface.registered(name, self.port))

    def begin_calling(self) -> None:
        self._caller.start()

    def _call(self) -> None:
        while not self._stop.wait(0.05):
            for other in set(NAMES) - {self.name}:
                try:
                    ports = self.interface.ports(other)
                    assert ports, "no instance"
                    for port in ports:
                        connection = http.client.HTTPConnection(
                            "127.0.0.1", port, timeout=TIMEOUT_S
                        )
                        with contextlib.closing(connection):
                            connection.request("GET", "/")
                            assert connection.getresponse().reason == other
                except Exception as error:
                    self.failures.append(f"{self.name} calls {other}: {error!r}")
            self.rounds += 1

    def close(self) -> None:
        self._stop.set()
        if self._caller.ident:
            self._caller.join()
        self.registration.close()
        self._server.shutdown()
        self._server.server_close()


def move_and_return(bridge: Bridge, theirs: Interface, ours: list[Interface]) -> None:
    """Moves each service to one of our interfaces, and then each back, as the manual says. No call may fail."""
    failures: list[str] = []
    with contextlib.ExitStack() as stack:

        def start(name: str, interface: Interface) -> Program:
            return stack.enter_context(contextlib.closing(Program(name, interface, failures)))

        def everyone_finds(name: str, *programs: Program) -> None:
            ports = sorted(program.port for program in programs)
            bridge.wait(lambda: all(sorted(each.ports(name)) == ports for each in (theirs, *ours)))

        def everyone_has_called(*programs: Program) -> None:
            for program in programs:
                bridge.wait(lambda p=program, before=program.rounds: p.rounds > before + 1)

        running = {name: start(name, theirs) for name in NAMES}
        for name, program in running.items():
            everyone_finds(name, program)
            program.begin_calling()
        for name, interface in zip(2 * NAMES, [*ours, theirs, theirs, theirs], strict=True):
            old, new = running[name], start(name, interface)
            new.begin_calling()
            everyone_finds(name, old, new)
            old.registration.close()
            everyone_finds(name, new)
            everyone_has_called(new, *running.values())
            old.close()
            running[name] = new
        everyone_has_called(*running.values())
        assert not failures, str(failures)
