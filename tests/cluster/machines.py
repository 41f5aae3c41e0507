"""Simulated machines for tests: network namespaces connected by a bridge. Nothing else can reach them."""

import ctypes
import itertools
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

_numbers = itertools.count(1)


@dataclass(frozen=True)
class Machine:
    """One machine."""

    namespace: str
    host: str
    """The machine's IP address."""

    @property
    def command(self) -> tuple[str, ...]:
        """The prefix that makes a command run on this machine."""
        return "ip", "netns", "exec", self.namespace

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Within the block, the new sockets and processes of this thread are on this machine."""
        with open("/proc/thread-self/ns/net") as home, open(f"/run/netns/{self.namespace}") as own:
            _enter(own.fileno())
            try:
                yield
            finally:
                _enter(home.fileno())

    def plug(self, state: str) -> None:
        """Sets the machine's network interface `up` or `down`."""
        refusal = _ip(f"link set dev eth0 {state}", at=self.namespace)
        assert not refusal, refusal


def _enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, 0):
        raise OSError(ctypes.get_errno(), "can't enter a network namespace")


@contextmanager
def network(count: int) -> Iterator[list[Machine]]:
    """Creates machines that can reach each other. Skips the test if this machine does not allow that."""
    if shutil.which("ip") is None:
        pytest.skip("`ip` is not installed")
    switch = f"coordinator-test-{os.getpid()}-{next(_numbers)}"
    machines = [Machine(f"{switch}-{i}", f"10.77.0.{i}") for i in range(1, count + 1)]
    created: list[str] = []
    try:
        for namespace in (switch, *(machine.namespace for machine in machines)):
            if refusal := _ip(f"netns add {namespace}"):
                pytest.skip(f"can't create a network namespace: {refusal}")
            created.append(namespace)
        if refusal := _connect(switch, machines):
            pytest.skip(f"can't connect network namespaces: {refusal}")
        yield machines
    finally:
        refusal = _ip(*(f"netns delete {namespace}" for namespace in created))
        assert not refusal, refusal


def _connect(switch: str, machines: list[Machine]) -> str:
    """Connects machines by a bridge in the namespace `switch`. Returns the error, or an empty string."""
    cables = []
    for i, machine in enumerate(machines, 1):
        cables += [
            f"link add name port{i} type veth peer name eth0 netns {machine.namespace}",
            f"link set dev port{i} master bridge up",
        ]
    refusal = _ip("link add name bridge type bridge", "link set dev bridge up", *cables, at=switch)
    for machine in machines:
        refusal = refusal or _ip(
            "link set dev lo up",
            "link set dev eth0 up",
            f"address add {machine.host}/24 dev eth0",
            at=machine.namespace,
        )
    return refusal


def _ip(*commands: str, at: str = "") -> str:
    """Runs commands of `ip` in a namespace. Returns the error, or an empty string."""
    done = subprocess.run(
        ["ip", *(("-n", at) if at else ()), "-batch", "-"],
        input="\n".join(commands),
        capture_output=True,
        text=True,
    )
    return done.stderr.strip() if done.returncode else ""
