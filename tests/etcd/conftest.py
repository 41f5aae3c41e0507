"""A real etcd and one of our nodes, for comparison."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from coordinator_client.testing.nodes import Nodes
from tests.etcd import peers
from tests.etcd.node import node
from tests.etcd.remote import Remote


# The timeout is long because the first test with the newest etcd has to build it.
@pytest.fixture(
    scope="session", params=["debian", pytest.param("newest", marks=pytest.mark.timeout(3_600))]
)
def server(request: pytest.FixtureRequest) -> str:
    """The etcd executable to compare with. Each test runs with Debian's etcd and with the newest etcd."""
    return peers.newest() if request.param == "newest" else peers.DEBIAN


@pytest.fixture
def both(tmp_path: Path, server: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[str, str]]:
    """The addresses of a real etcd and of our node. Both are empty and use cheap password hashes."""
    monkeypatch.setenv("ETCD_BCRYPT_COST", "4")
    with peers.etcd(tmp_path / "etcd", server) as theirs, node(tmp_path / "ours") as ours:
        yield theirs, ours


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory, server: str) -> Iterator[tuple[Remote, Remote]]:
    """Clients of a real etcd and of our node, both empty."""
    folder = tmp_path_factory.mktemp("etcd")
    with ExitStack() as stack:
        theirs = stack.enter_context(peers.etcd(folder / "etcd", server))
        nodes = stack.enter_context(Nodes(folder / "ours", 1))
        yield (
            stack.enter_context(Remote(theirs, newest=server != peers.DEBIAN)),
            stack.enter_context(Remote(nodes[0].endpoint, newest=server != peers.DEBIAN)),
        )
