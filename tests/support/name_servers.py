"""Runs tests with the system's real resolver, against two name servers that the test controls.

    def test_something(request):
        if ran_in_namespace(request):
            return
        with NameServers() as dns:
            dns.addresses["a.test"] = ["127.0.0.2"]
            dns.silent = {1}

The namespace has its own mounts and its own network, which no packet can leave. Child processes share both.
"""

import contextlib
import functools
import os
import select
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest

SERVERS = {1: "127.0.53.1", 2: "127.0.53.2"}
INSIDE = "TESTS_IN_NAMESPACE"
FAMILIES = {1: socket.AF_INET, 28: socket.AF_INET6}
SERVFAIL, NXDOMAIN = 2, 3


def _wrapped(command: Sequence[str]) -> list[str]:
    ip = shutil.which("ip") or "/usr/sbin/ip"
    script = f'{ip} link set lo up && {INSIDE}=$(readlink /proc/self/ns/mnt) exec "$@"'
    return ["unshare", "-nm" if os.geteuid() == 0 else "-rnm", "sh", "-c", script, "-", *command]


@functools.cache
def available() -> bool:
    """Returns whether this machine lets the tests make namespaces."""
    trial = _wrapped(["mount", "--bind", "/etc/resolv.conf", "/etc/resolv.conf"])
    return (
        bool(shutil.which("unshare")) and not subprocess.run(trial, capture_output=True).returncode
    )


def inside() -> bool:
    """Returns whether this process runs in a namespace from `in_namespace`."""
    return INSIDE in os.environ and os.environ[INSIDE] == os.readlink("/proc/self/ns/mnt")


def in_namespace(command: Sequence[str]) -> list[str]:
    """Returns a command that runs `command` in a new namespace. Skips the test if that is impossible."""
    if not available():
        pytest.skip("can't create namespaces")
    return _wrapped(command)


def ran_in_namespace(request: pytest.FixtureRequest) -> bool:
    """Runs the calling test again in a new namespace, and returns True if it passed. There, it returns False."""
    if inside():
        return False
    test = f"{request.path}::{request.node.name}"
    command = in_namespace([sys.executable, "-m", "pytest", "-qs", "-pno:cacheprovider", test])
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    ended = subprocess.run(command, cwd=request.config.rootpath, env=env)
    assert ended.returncode == 0, "the test failed in its namespace: see its output"
    return True


class NameServers:
    """The name servers 1 and 2. A change of an attribute applies from the next query on."""

    def __init__(self, options: str = "") -> None:
        """`options` are those of resolv.conf. By default, glibc waits 5 s for a server, and asks each one twice."""
        assert inside(), "name servers must not replace the machine's own"
        self.addresses: dict[str, list[str]] = {}
        """The IPv4 and IPv6 addresses of each name. Other names don't exist."""
        self.silent: set[int | str | tuple[int, str]] = set()
        """What gets no answer: a server's number, a name, or a pair of both."""
        self.failing: set[str] = set()
        """The names that get SERVFAIL."""
        self.delay_s: dict[int | str, float] = {}
        """How late the answers of a server, or those for a name, are sent."""
        self.asked: Counter[str] = Counter()
        self._options = options
        self._stack = contextlib.ExitStack()
        self._ended = threading.Event()

    def __enter__(self) -> NameServers:
        stack = self._stack
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        listed = "".join(f"nameserver {address}\n" for address in SERVERS.values())
        files = {
            "resolv.conf": f"{listed}search .\noptions ndots:1 {self._options}\n",
            "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
        }
        for name, text in files.items():
            if Path("/etc", name).exists():
                (folder / name).write_text(text)
                subprocess.run(["mount", "--bind", folder / name, f"/etc/{name}"], check=True)
                stack.callback(subprocess.run, ["umount", "-l", f"/etc/{name}"], check=True)
        for number, address in SERVERS.items():
            server = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
            server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
            server.bind((address, 53))
            thread = threading.Thread(target=self._serve, args=(number, server), daemon=True)
            thread.start()
            stack.callback(thread.join)
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._stack.close()

    def _serve(self, number: int, server: socket.socket) -> None:
        due = []
        while not self._ended.is_set():
            if select.select([server], [], [], 0.01 if due else 0.1)[0]:
                query, sender = server.recvfrom(4096)
                name, answer = self._answer(query)
                self.asked[name] += 1
                if not self.silent & {number, name, (number, name)}:
                    delay_s = self.delay_s.get(number, 0) + self.delay_s.get(name, 0)
                    due = sorted([*due, (time.monotonic() + delay_s, answer, sender)])
            while due and due[0][0] <= time.monotonic():
                server.sendto(*due.pop(0)[1:])

    def _answer(self, query: bytes) -> tuple[str, bytes]:
        labels, at = [], 12
        while size := query[at]:
            labels.append(query[at + 1 : at + 1 + size].decode().lower())
            at += size + 1
        name, question = ".".join(labels), query[12 : at + 5]
        family = FAMILIES.get(int.from_bytes(question[-4:-2]))
        code = SERVFAIL if name in self.failing else 0 if name in self.addresses else NXDOMAIN
        records = []
        for address in () if code else self.addresses.get(name, ()):
            if family == (socket.AF_INET6 if ":" in address else socket.AF_INET):
                packed = socket.inet_pton(family, address)
                records.append(
                    b"\xc0\x0c" + question[-4:] + struct.pack("!IH", 0, len(packed)) + packed
                )
        head = query[:2] + struct.pack("!5H", 0x8180 | code, 1, len(records), 0, 0)
        return name, head + question + b"".join(records)
