"""A private network of three zones, with adjustable delays between them. Needs /dev/net/tun, `ip` and `unshare`.

Each zone is a process in its own network namespace. A thread relays and delays the IP packets between their tun
devices, because many kernels lack netem. No packet can leave this network.
"""

import contextlib
import ctypes
import fcntl
import heapq
import multiprocessing
import os
import select
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Any, NamedTuple

HOSTS = ("10.77.0.1", "10.77.0.2", "10.77.0.3")
"""The address of each zone. Zones are numbered from 0."""
_INSIDE = "BENCH_PRIVATE_NETWORK"
_TUNSETIFF, _TUN_WITHOUT_HEADER, _CLONE_NEWNET = 0x400454CA, 0x1001, 0x40000000


class RoundTrips(NamedTuple):
    """The round-trip times between the zones a, b and c."""

    ab_ms: float = 0
    ac_ms: float = 0
    bc_ms: float = 0

    def between_ms(self, one: int, other: int) -> float:
        return 0 if one == other else self[one + other - 1]


def isolate() -> None:
    """Restarts this program in namespaces where it may create devices, and whose processes all end with it."""
    if _INSIDE not in os.environ:
        options = ["--net", "--pid", "--kill-child", "--mount-proc"]
        options += ["--map-root-user"] if os.geteuid() else []
        options += ["sh", "-c", 'ip link set lo up && exec "$@"', "-"]
        os.execvpe(
            "unshare", ["unshare", *options, sys.executable, *sys.argv], os.environ | {_INSIDE: "1"}
        )


def _unshare() -> int:
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "can't create a network namespace")
    return os.getpid()


def _ip(*commands: str) -> None:
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)


class Network:
    """The zones and the relay, which last until the program ends. Call `isolate` first."""

    def __init__(self) -> None:
        self.round_trips = RoundTrips()
        self._zones = [ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) for _ in HOSTS]
        self._devices = [os.open("/dev/net/tun", os.O_RDWR) for _ in HOSTS]
        for zone, host in enumerate(HOSTS):
            fcntl.ioctl(
                self._devices[zone],
                _TUNSETIFF,
                struct.pack("16sH22x", b"zone", _TUN_WITHOUT_HEADER),
            )
            _ip(f"link set zone netns {self.run(zone, _unshare)}")
            self.run(
                zone, _ip, "link set lo up", "link set zone up", f"address add {host}/24 dev zone"
            )
        threading.Thread(target=self._relay, daemon=True).start()

    def run[T](self, zone: int, function: Callable[..., T], *arguments: Any) -> T:
        """Calls a function in a zone's process, and returns its result."""
        return self._zones[zone].submit(function, *arguments).result()

    def _relay(self) -> None:
        zones = {bytes(map(int, host.split("."))): zone for zone, host in enumerate(HOSTS)}
        due: list[tuple[float, int, bytes]] = []
        while True:
            wait_s = max(0, due[0][0] - time.monotonic()) if due else None
            for device in select.select(self._devices, [], [], wait_s)[0]:
                try:
                    packet = os.read(device, 2**16)
                except OSError:  # The zone's process has ended.
                    return
                if (target := zones.get(packet[16:20])) is not None:
                    delay_ms = self.round_trips.between_ms(self._devices.index(device), target) / 2
                    heapq.heappush(due, (time.monotonic() + delay_ms / 1000, target, packet))
            while due and due[0][0] <= time.monotonic():
                _, target, packet = heapq.heappop(due)
                with contextlib.suppress(OSError):
                    os.write(self._devices[target], packet)
