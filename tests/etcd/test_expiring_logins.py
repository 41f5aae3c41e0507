"""jetcd and the client for Go keep their locks and watches while tokens expire and nodes are lost."""

import itertools
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from coordinator_client import DeadlineExceeded
from tests.clients import recipes
from tests.clients.packages import go
from tests.cluster.from_init import from_init
from tests.support import manual
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

PROGRAMS = Path(__file__).parent / "clients"
TOKEN_TTL_S = 4
QUIET_S = 37
"""This is longer than a token and the programs' leases last together."""
WAIT_S = 60


def test_programs_outlive_their_token_but_not_their_password(tmp_path: Path) -> None:
    calls = manual.spans(recipes.login("jetcd") + manual.section("clients/etcd.md", "etcd"), ".")
    jetcd = recipes.java_with(calls, PROGRAMS / "LongRunning.java", "java", tmp_path)
    commands = {"go": [go(PROGRAMS / "long_running.go")], "java": jetcd, "certificate": jetcd}
    rounds = itertools.count()
    with (
        from_init(tmp_path, timing_token_ttl_ms=TOKEN_TTL_S * 1000) as cluster,
        ExitStack() as stack,
    ):
        root = stack.enter_context(cluster.connect())
        shop = cluster.add_user("shop", *manual.grants("use etcd's API"))
        # The programs with a password get a certificate without rights.
        guest = cluster.add_user("guest")
        root.add_user("ann", "top")
        root.grant_role("ann", "shop")
        urls = ",".join(f"https://{endpoint}" for endpoint in cluster.endpoints)
        for name, command in commands.items():
            folder, password = (shop, []) if name == "certificate" else (guest, ["top"])
            output = stack.enter_context((tmp_path / name).open("w"))
            program = subprocess.Popen([*command, urls, name, *password], stdout=output, cwd=folder)
            stack.callback(stack.enter_context(program).kill)

        def seen(value: str) -> list[str]:
            return [name for name in commands if value in (tmp_path / name).read_text().split()]

        def holders() -> set[str]:
            """The programs never take their lock a second time."""
            return {name for name in commands if root.range(f"/shop/locks/{name}", prefix=True).kvs}

        def announce() -> None:
            root.put("/shop/mode", value := str(next(rounds)))
            wait_until(
                lambda: seen(value) == list(commands), WAIT_S, lambda: f"{value}: {seen(value)}"
            )
            assert holders() == set(commands), value

        recipes.lose_each_node(cluster, QUIET_S, announce)
        for node in cluster.nodes:
            cluster.restart(node.number)
        with root.watch("/shop/locks/", prefix=True) as locks, pytest.raises(DeadlineExceeded):
            locks.next(QUIET_S)
        announce()
        root.change_password("ann", "new")
        wait_until(lambda: holders() == {"certificate"}, WAIT_S)
