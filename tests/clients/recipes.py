"""Runs the manual's recipes for other projects' clients, while each node is lost in turn."""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from tests.clients import packages
from tests.cluster import proxies
from tests.cluster.from_init import FromInit
from tests.support import manual
from tests.zookeeper.faults import quick

BALANCED_OUTAGE_S = 65
"""This is longer than Lettuce's timeout, the clients' polling intervals and the timeouts in deploy/haproxy.cfg."""


def login(client: str) -> str:
    """Returns the text of a client's settings for mutual TLS."""
    headings = "Use a certificate", "Java and Spring Boot"
    text = "".join(manual.section("reference/logins.md", each) for each in headings)
    return manual.row(text, client)[0]


def java_with(calls: list[str], source: Path, name: str, folder: Path) -> list[str]:
    """Builds a Java program with these calls of a builder filled in, and returns its command."""
    assert calls
    shutil.copy(source.with_name("pom.xml"), folder)
    filled = folder / source.name
    filled.write_text(source.read_text().replace("/* the manual's calls */", "".join(calls)))
    return quick(packages.java(filled, name))


@contextmanager
def one_address(cluster: FromInit, gateway: str) -> Iterator[str]:
    """Runs the load balancer that the manual describes for Consul's and Redis's ports, and yields its address."""
    lines = manual.spans(manual.section("operate/networks.md", "Clients that take one address"))
    added = "".join(f"    {line}\n" for line in lines if line.startswith(("timeout ", "option ")))
    text = proxies.FILES["haproxy-shipped"].replace("\ndefaults\n", f"\ndefaults\n{added}")
    with (
        mock.patch.dict(proxies.FILES, {"haproxy-shipped": text}),
        cluster.balancer(gateway) as address,
    ):
        yield address


def lose_each_node(cluster: FromInit, outage_s: float, progress: Callable[[], None]) -> None:
    """Lets each node fall silent for `outage_s`, as when its machine fails, and then kills and restarts it.

    `progress` must return once the client has done new work.
    """
    progress()
    for node in cluster.nodes:
        cluster.pause(node.number)
        end = time.monotonic() + outage_s
        progress()
        time.sleep(max(0, end - time.monotonic()))
        cluster.kill(node.number)
        progress()
        cluster.recover()
    progress()
