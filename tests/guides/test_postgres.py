"""Runs docs/guides/follow-a-primary.md with PostgreSQL: every write of a running caller succeeds and is kept."""

import contextlib
import json
import os
import re
import runpy
import secrets
import select
import signal

import pytest

from coordctl.processes import descendants
from tests.guides.programs import WAIT_S, library, provide
from tests.support.guides import files_of, kill_all, repeating, save, started
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600), pytest.mark.usefixtures("front_only")]

FILES = files_of("follow-a-primary.md")


class Database(contextlib.ExitStack):
    """Runs the guide's servers and its caller. A server is known by its port."""

    def __init__(self, cluster, client, folder):
        super().__init__()
        self.cluster, self.client, self.folder = cluster, client, folder
        self.view = self.enter_context(client.discover("db-primary", healthy=True))
        self.caller = runpy.run_path(str(folder / "order_postgres.py"))
        self.password = secrets.token_hex()
        self.stored_by = []
        self.servers = {}

    def run(self, command):
        with started(command, self.folder, self.cluster) as process:
            assert process.wait(WAIT_S) == 0

    def start(self, script, port, **variables):
        self.servers[port] = self.enter_context(
            started(f"sh {script}", self.folder, self.cluster, port=port, **variables)
        )

    def start_patroni(self, port):
        self.start(
            "start-patroni.sh",
            port,
            name=f"db{port}",
            api=find_free_ports(1)[0],
            PATRONI_SUPERUSER_PASSWORD=self.password,
            PATRONI_REPLICATION_PASSWORD=self.password[::-1],
            PGPASSWORD="",
        )

    def connect(self, port):
        """Returns a connection that stays open until the end of the test."""
        address = f"host=127.0.0.1 port={port} user=postgres"
        connection = self.caller["psycopg"].connect(address, autocommit=True)
        return self.enter_context(contextlib.closing(connection))

    def ordering(self):
        def order():
            reply = self.caller["order"](self.view, str(len(self.stored_by)))
            self.stored_by.append(int(reply.rpartition(":")[2]))

        return repeating(order, pause_s=0.05)

    def expect_primary(self, port):
        """Waits until this server stores new orders and is listed alone. It must have all acknowledged orders."""
        before = len(self.stored_by)
        wait_until(lambda: self.stored_by[before:][-5:] == [port] * 5, WAIT_S)
        wait_until(lambda: [each.port for each in self.view.instances()] == [port])
        acknowledged = set(range(len(self.stored_by)))
        with self.connect(port) as db:
            assert acknowledged <= {int(name) for [name] in db.execute("SELECT name FROM orders")}

    def expect_replica(self, port):
        """Waits until Patroni may promote this server, which must be read-only and get no calls."""
        wait_until(lambda: self.patroni_key("sync").get("sync_standby") == f"db{port}", WAIT_S)
        wait_until(lambda: self.patroni_key(f"members/db{port}").get("state") == "running")
        assert self.is_read_only(port)
        assert port not in [each.port for each in self.view.instances()]

    def patroni_key(self, name):
        found = self.client.range(f"/patroni/db/{name}").kvs
        return json.loads(found[0].value) if found else {}

    def is_read_only(self, port):
        with contextlib.suppress(self.caller["psycopg"].OperationalError), self.connect(port) as db:
            return db.execute("SELECT pg_is_in_recovery()").fetchone()[0]


@pytest.fixture
def database(cluster, client, folder, monkeypatch):
    monkeypatch.syspath_prepend(library("psycopg"))
    save(FILES, folder)
    for program in ("initdb", "postgres"):
        provide(program, folder)
    with Database(cluster, client, folder) as database:
        monkeypatch.setenv("PGPASSWORD", database.password)
        yield database


@pytest.fixture
def candidates(database, folder):
    """Yields the ports of the lock's holder and of a waiting candidate, which share their data, while orders arrive."""
    server = 'postgres -D data -p "$port" -h 127.0.0.1 -k ""'
    script = FILES["candidate.sh"].replace('python db.py "$port"', server)
    save({"candidate.sh": script, "password": database.password}, folder)
    database.run("initdb --no-sync --username postgres --auth scram-sha-256 --pwfile password data")
    first, second = find_free_ports(2)
    database.start("candidate.sh", first)
    with database.ordering():
        database.expect_primary(first)
        database.start("candidate.sh", second)
        yield first, second


@pytest.fixture
def replicated(database, cluster, folder):
    """Yields the ports of a primary and its replica under Patroni, while orders arrive."""
    for program in ("patroni", "patronictl"):
        provide(program, folder)
    hosts = f"hosts: {','.join(cluster.endpoints)}"
    settings, replaced = re.subn("hosts: .*", hosts, FILES["patroni.yml"])
    assert replaced == 1
    save({"patroni.yml": settings}, folder)
    first, second = find_free_ports(2)
    database.start_patroni(first)
    with database.ordering():
        database.expect_primary(first)
        database.start_patroni(second)
        database.expect_replica(second)
        yield first, second


def test_after_sigterm_the_view_tells_a_caller_to_disconnect(database, candidates):
    first, second = candidates
    with database.connect(first):
        database.servers[first].terminate()
        wait_until(lambda: not database.view.instances(), 15, lambda: "the primary is still listed")
        assert database.servers[first].poll() is None
    database.expect_primary(second)


def test_sigint_hands_over_despite_an_idle_connection(database, candidates):
    first, second = candidates
    database.connect(first)
    database.servers[first].send_signal(signal.SIGINT)
    database.expect_primary(second)


def test_patroni_hands_over_despite_idle_connections(database, replicated):
    first, second = replicated
    database.connect(first)
    database.run(f"patronictl -c patroni.yml switchover --candidate db{second} --force")
    database.expect_primary(second)
    database.expect_replica(first)

    database.connect(second)
    database.servers[second].terminate()
    database.expect_primary(first)
    assert database.servers[second].wait(WAIT_S) == 0


def test_the_replica_replaces_a_dead_primary_which_returns_as_a_replica(database, replicated):
    first, second = replicated
    kill_all(database.servers[first])
    database.expect_primary(second)

    database.start_patroni(first)
    database.expect_replica(first)
    database.expect_primary(second)


def test_a_primary_that_outlives_its_patroni_acknowledges_no_write(database, replicated):
    first, second = replicated
    processes = descendants.find(database.servers[first].pid)
    patroni = next(each.id for each in processes if each.name == "patroni")
    postgres = next(each.id for each in processes if each.name == "postgres")
    database.callback(descendants.send, [postgres], signal.SIGQUIT)
    os.kill(patroni, signal.SIGKILL)
    database.expect_primary(second)

    late, observer = database.connect(first), database.connect(first)
    late.pgconn.send_query(b"INSERT INTO orders VALUES ('late')")
    waiting = "SELECT 1 FROM pg_stat_activity WHERE pid = %s AND wait_event = 'SyncRep'"
    wait_until(lambda: observer.execute(waiting, [late.info.backend_pid]).fetchone())
    assert not select.select([late], [], [], 2)[0]


def test_patroni_needs_a_majority_of_the_nodes_but_no_particular_one(database, replicated, cluster):
    first, _ = replicated
    kept = database.connect(first)
    for node in (1, 2, 3):
        cluster.kill(node)
        # Patroni publishes the primary's position in each round, after it has renewed its lock.
        before = database.patroni_key("status")
        wait_until(lambda before=before: database.patroni_key("status") != before)
        database.expect_primary(first)
        cluster.recover()
    assert kept.execute("SELECT pg_is_in_recovery()").fetchone() == (False,)

    cluster.kill(1)
    cluster.kill(2)
    wait_until(lambda: database.is_read_only(first), WAIT_S, poll_s=0.5)
    stored = len(database.stored_by)
    cluster.recover()
    wait_until(lambda: len(database.stored_by) > stored, WAIT_S)
    database.expect_primary(database.stored_by[-1])
