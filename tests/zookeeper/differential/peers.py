"""A real ZooKeeper as a separate process: Debian's, or a newer one from Maven Central."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.clients import packages
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

DEBIAN_JAR = Path("/usr/share/java/zookeeper.jar")
START_S = 120.0
SESSION_TIMEOUT_MS_MAX = 600_000
NEVER_MS = 86_400_000
"""The cleanup interval for container and TTL znodes. It is so long that no cleanup happens during a program."""


def class_path(source: str) -> str:
    """Returns the class path of the ZooKeeper from `debian` or `maven`. Skips the test if there is none."""
    packages.need("java")
    if source == "debian":
        if not DEBIAN_JAR.exists():
            pytest.skip("Debian's ZooKeeper is not installed: make test-zookeeper")
        return str(DEBIAN_JAR)
    return f"{packages.maven(Path(__file__).with_name('pom.xml'), 'zookeeper')}/lib/*"


@contextmanager
def real_zookeeper(folder: Path, classes: str, *properties: str) -> Iterator[tuple[str, str]]:
    """Runs a single server on loopback, with further options for Java; yields its address and its version."""
    (port,) = find_free_ports(1)
    settings = [f"dataDir={folder / 'data'}", f"clientPort={port}", "clientPortAddress=127.0.0.1"]
    settings += ["tickTime=200", f"maxSessionTimeout={SESSION_TIMEOUT_MS_MAX}", "forceSync=no"]
    settings += ["admin.enableServer=false", "maxClientCnxns=0", "extendedTypesEnabled=true"]
    settings += ["authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"]
    (folder / "zoo.cfg").write_text("\n".join(settings))
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", classes]
    command += [f"-Dznode.container.checkIntervalMs={NEVER_MS}", *properties]
    command += ["org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg"]
    versions = []

    def serves() -> bool:
        try:
            with socket.create_connection(("127.0.0.1", port), timeout=2) as connection:
                connection.sendall(b"srvr")
                told = connection.makefile().read()
        except OSError:
            return False
        versions.append(told.removeprefix("Zookeeper version: ").partition("-")[0])
        return "Mode: " in told

    with (
        (folder / "log").open("wb") as log,
        subprocess.Popen(command, cwd=folder, stdout=log, stderr=log) as process,
    ):
        try:
            wait_until(serves, START_S, lambda: (folder / "log").read_text())
            yield f"127.0.0.1:{port}", versions[-1]
        finally:
            process.kill()
