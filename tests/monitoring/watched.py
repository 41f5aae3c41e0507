"""A cluster from `coordinator init` that two teams share, and that Prometheus watches."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from click.testing import CliRunner

from coordctl.commands import root as coordctl
from coordinator.tools.localcluster import launch
from coordinator_client import errors
from scripts.environment import ROOT
from tests.cluster import fork_server
from tests.cluster.from_init import from_init
from tests.monitoring.prometheus import Prometheus
from tests.support.waiting import wait_until

STATE_BYTES = 16 << 20
CONNECTIONS = 100
SETTINGS = {
    "webhook_networks": "127.0.0.1/32",
    "metrics_name_services": "true",
    "limits_state_size_bytes_max": STATE_BYTES,
    "limits_connections_max": CONNECTIONS,
    "limits_watch_backlog_batches_max": 10,
    "limits_subscriber_unread_bytes_max": 2 << 20,
}
PATIENCE_S = 120


class Site(ExitStack):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.awaited: set[str] = set()
        """The alerts that `expect` has seen."""

    def start(self) -> None:
        self.enter_context(pytest.MonkeyPatch.context()).setattr(
            fork_server, "start", self._start_node
        )
        self.cluster = cluster = self.enter_context(from_init(self.folder, **SETTINGS))
        for team in "shop", "bank":
            cluster.add_user(team, f"--app {team}")
        cluster.add_user("prometheus")
        self.root, self.shop = (self.enter_context(cluster.connect(u)) for u in ("root", "shop"))
        self.root.set_quota(user="shop", sessions=100)
        self.prometheus = self.enter_context(Prometheus(cluster.admin, cluster.endpoints, 2))
        self.prometheus.start()

    def _start_node(self, arguments: Sequence[str], log: Path) -> tuple[int, str]:
        own = Path(arguments[-1].removeprefix("--config=")).parent
        (own / "backups").mkdir(0o700, exist_ok=True)
        more = {"FAULT_DISK_TROUBLE": own / "trouble", "COORDINATOR_BACKUP_DIR": own / "backups"}
        command = [sys.executable, "-m", "tests.monitoring.node", *arguments]
        with log.open("ab") as output:
            node = subprocess.Popen(
                command, cwd=ROOT, env=os.environ | more, stderr=output, start_new_session=True
            )
        self.callback(node.wait)
        self.callback(node.kill)
        return node.pid, launch.identity(node.pid)

    def files(self, number: int) -> Path:
        return self.cluster.admin.parent / f"n{number}"

    def follower(self) -> int:
        return self.cluster.leader() % 3 + 1

    @contextmanager
    def trouble(self, trouble: str, *numbers: int) -> Iterator[None]:
        """Gives nodes one of the troubles of `node.py`."""
        files = [self.files(number) / "trouble" for number in numbers]
        for file in files:
            file.write_text(trouble)
        try:
            yield
        finally:
            for file in files:
                file.unlink(missing_ok=True)

    def write(self) -> None:
        self.shop.put("/shop/orders", "1", timeout_s=3)

    def expect(self, names: str, meanwhile: Callable[[], object] = bool, saying: str = "") -> None:
        """Repeats `meanwhile` until these shipped alerts are pending or fire, and their hurried copies fire."""
        missing = {(kind, name) for kind in ("Coordinator", "Hurried") for name in names.split()}

        def all_seen() -> bool:
            with suppress(errors.CoordinatorError):
                meanwhile()
            for kind, name in [*missing]:
                for alert in self.prometheus.alerts(kind).get(name, ()):
                    summary = alert["annotations"]["summary"]
                    assert "<" not in summary and "(hidden)" not in summary
                    if saying in summary:
                        missing.discard((kind, name))
            return not missing

        wait_until(all_seen, PATIENCE_S, lambda: f"no alert: {missing}", 0.3)
        self.awaited.update(names.split())

    def wait_resolved(self, names: set[str]) -> None:
        def left() -> list[object]:
            return [v for k, v in self.prometheus.alerts("Hurried").items() if k in names]

        # An alert also ends if its node is not scraped, which proves nothing.
        wait_until(
            lambda: self.prometheus.query("sum(min_over_time(up[5s])) == 3") and not left(),
            PATIENCE_S,
            lambda: str(left()),
            0.5,
        )

    def doctor(self, check: str, user: str = "root") -> str:
        """Returns the severities and problems that `coordctl doctor` shows to a user for a check."""
        words = ["doctor", "-o", "json", f"--endpoints={','.join(self.cluster.endpoints)}"]
        done = CliRunner().invoke(coordctl, words, env=self.cluster.environment(user))
        found = json.loads(done.stdout)["findings"]
        return "\n".join(f"{e['severity']}: {e['problem']}" for e in found if e["check"] == check)

    def diagnosed(self, check: str, text: str) -> None:
        """Asserts that `doctor` tells root and the team shop of a problem, but not the other team."""
        for user in "root", "shop":
            assert text in (said := self.doctor(check, user)), said
        assert not self.doctor(check, "bank")
