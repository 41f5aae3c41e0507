"""The recipes of kazoo keep their guarantees while nodes are killed and paused."""

import contextlib
import gc
import itertools
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import ConnectionLoss, NoAuthError, NoNodeError, NotReadOnlyCallError
from kazoo.recipe.cache import TreeCache
from kazoo.retry import KazooRetry
from kazoo.security import CREATOR_ALL_ACL

from coordinator_client import connect
from coordinator_client.testing.nodes import Node
from tests.support.certificates import Authority, needs_openssl
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until
from tests.zookeeper.faults import WAIT_S, addresses, disturb

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(900),
    # kazoo does not close the socket of an attempt to connect that fails.
    pytest.mark.filterwarnings("ignore:unclosed <(socket|ssl):ResourceWarning"),
]

CLIENTS = 3


@contextlib.contextmanager
def connected(hosts: str, timeout: float = 40, **options) -> Iterator[KazooClient]:
    retry = {"max_tries": -1, "delay": 0.05, "max_delay": 0.5}
    client = KazooClient(
        hosts, timeout, connection_retry=retry, command_retry=KazooRetry(**retry), **options
    )
    client.start(WAIT_S)
    try:
        yield client
    finally:
        client.stop()
        client.close()
        gc.collect()  # Collect now, while the warnings about kazoo's sockets are ignored.


class Recipes:
    """Each of the methods in ALL is one round of one client."""

    ALL = ("lock", "election", "party", "queue", "barrier", "counter", "caches")

    def __init__(self) -> None:
        self.ending = threading.Event()
        self.rounds = Counter()
        self.alone = defaultdict(threading.Lock)
        self.numbers = itertools.count()
        self.put, self.taken, self.counts = [], [], []
        self.opened = set()

    def run(self, name: str, client: KazooClient, number: int) -> None:
        while not self.ending.wait(0.02):
            getattr(self, name)(client, number)
            self.rounds[name, number] += 1

    def _exclusively(self, name: str) -> None:
        assert self.alone[name].acquire(blocking=False), f"two clients have the {name}"
        time.sleep(0.02)
        self.alone[name].release()

    def lock(self, client, number):
        lock = client.Lock("/lock")
        assert client.retry(lock.acquire)
        self._exclusively("lock")
        client.retry(lock.release)

    def election(self, client, number):
        election = client.Election("/election", str(number))
        try:
            election.run(self._exclusively, "leadership")
        except ConnectionLoss:
            client.retry(election.lock.release)

    def party(self, client, number):
        guest = client.Party("/party", f"guest {number}")
        guest.join()
        members = client.retry(list, guest)
        assert {"host 0", "host 1", "host 2", f"guest {number}"} <= set(members)
        guest.leave()
        assert f"guest {number}" not in client.retry(list, guest)

    def queue(self, client, number):
        queue, item = client.LockingQueue("/queue"), b"%d" % next(self.numbers)
        with contextlib.suppress(ConnectionLoss):
            queue.put(item)
            self.put.append(item)
        # NoNodeError means that the reply to an earlier attempt was lost.
        with contextlib.suppress(NoNodeError):
            if (taken := client.retry(queue.get, 0)) is not None:
                self.taken.append(taken)
                assert client.retry(queue.consume)

    def barrier(self, client, number):
        path = f"/barrier/{next(self.numbers)}"
        barrier = client.Barrier(path)
        client.retry(barrier.create)

        def remove() -> None:
            self.opened.add(path)
            client.retry(barrier.remove)

        remover = threading.Timer(0.05, remove)
        remover.start()
        # The recipe loses its watch with the connection.
        while not client.retry(barrier.wait, 1):
            pass
        assert path in self.opened
        remover.join()

    def counter(self, client, number):
        counter = client.Counter("/counter")
        counter += 1
        self.counts.append(counter.post_value)

    def caches(self, client, number):
        value = next(self.numbers)
        path = f"/tree/{number}/{value % 7}"
        if value % 3:
            client.retry(client.ensure_path, path)
            client.retry(client.set, path, b"%d" % value)
        else:
            client.retry(client.delete, path, recursive=True)
        client.retry(client.set, "/tree", b"%d" % value)


def tree_of(children, data, path="/tree") -> dict[str, bytes]:
    found = {path: data(path)}
    for name in children(path) or ():
        found |= tree_of(children, data, f"{path}/{name}")
    return found


def test_recipes(cluster):
    recipes, hosts = Recipes(), addresses(cluster).split(",")
    with contextlib.ExitStack() as stack:
        # Each client first connects to a different node.
        clients = [
            stack.enter_context(connected(",".join(hosts[i:] + hosts[:i]), randomize_hosts=False))
            for i in range(CLIENTS)
        ]
        first, states = clients[0], []
        for number, client in enumerate(clients):
            client.add_listener(states.append)
            client.Party("/party", f"host {number}").join()
            client.ensure_path("/queue/entries")
            client.ensure_path(f"/tree/{number}")
        cache, watched = TreeCache(first, "/tree"), {}
        cache.start()
        stack.callback(cache.close)
        first.DataWatch("/tree", lambda data, stat: watched.update(data=data))
        first.ChildrenWatch("/tree/1", lambda names: watched.update(children=set(names)))

        pool = ThreadPoolExecutor(len(Recipes.ALL) * CLIENTS)
        stack.callback(pool.shutdown, wait=False)
        stack.callback(recipes.ending.set)
        workers = {
            (name, number): pool.submit(recipes.run, name, client, number)
            for name in Recipes.ALL
            for number, client in enumerate(clients)
        }

        def progress() -> None:
            before = recipes.rounds.copy()

            def lagging() -> list[tuple[str, int]]:
                for worker in workers.values():
                    if worker.done():
                        worker.result()
                return [each for each in workers if recipes.rounds[each] < before[each] + 3]

            wait_until(lambda: not lagging(), WAIT_S, lambda: f"stuck: {lagging()}")

        progress()
        disturb(cluster, progress)
        recipes.ending.set()
        for worker in workers.values():
            worker.result(WAIT_S)

        assert states.count(KazooState.SUSPENDED) >= CLIENTS and KazooState.LOST not in states
        first.sync("/")
        names = first.get_children("/queue/entries")
        left = {first.get(f"/queue/entries/{name}")[0] for name in names}
        assert recipes.taken and set(recipes.put) <= set(recipes.taken) | left
        assert len(set(recipes.taken)) == len(recipes.taken)
        # The recipe adds again if the reply is lost.
        counts, repeats_max = recipes.counts, states.count(KazooState.SUSPENDED)
        assert len(set(counts)) == len(counts)
        assert len(counts) <= first.Counter("/counter").value <= len(counts) + repeats_max

        tree = tree_of(first.get_children, lambda path: first.get(path)[0])
        expected = {"data": tree["/tree"], "children": set(first.get_children("/tree/1"))}

        def cached() -> dict[str, bytes]:
            return tree_of(cache.get_children, lambda p: getattr(cache.get_data(p), "data", None))

        wait_until(
            lambda: cached() == tree and watched == expected,
            WAIT_S,
            lambda: f"{cached()} {watched}",
        )


def test_a_client_leaves_a_paused_node_with_its_session(cluster):
    with connected(addresses(cluster), 20, randomize_hosts=False) as client:
        client.create("/mine", ephemeral=True)
        session, changed = client.client_id, threading.Event()
        cluster.pause(1)
        with connect(cluster.endpoints[1:]) as other:
            other.put("/zk/news", "1")
        client.DataWatch("/news", lambda data, stat: changed.set() if data == b"1" else None)
        assert changed.wait(WAIT_S)
        cluster.resume(1)
        assert client.client_id == session and client.exists("/mine").ephemeralOwner == session[0]


def test_read_only_without_a_majority(cluster):
    with connected(addresses(cluster).split(",")[0], 4, read_only=True) as client:
        client.retry(client.ensure_path, "/a")
        cluster.kill(2)
        cluster.kill(3)
        wait_until(lambda: client.client_state == "CONNECTED_RO", WAIT_S, lambda: client.state)
        assert client.exists("/a") and client.command(b"isro") == "ro"
        with pytest.raises(NotReadOnlyCallError):
            client.create("/b")
        cluster.recover()
        wait_until(lambda: client.client_state == "CONNECTED", WAIT_S, lambda: client.state)
        client.retry(client.ensure_path, "/b")
        assert client.server_version() == (3, 9, 0)


@needs_openssl
def test_certificates_are_identities(tmp_path):
    authority = Authority(tmp_path)
    client, peer, port = find_free_ports(3)
    certificate, key = authority.issue("node", "127.0.0.1")
    node = Node("n1", tmp_path / "n1", f"127.0.0.1:{client}", f"127.0.0.1:{peer}")
    node.configure(
        [
            f"--data-dir={node.folder}",
            f"--client-address={node.endpoint}",
            f"--peer-address={node.peer}",
            f"--zookeeper-address=127.0.0.1:{port}",
            f"--tls-cert-file={certificate}",
            f"--tls-key-file={key}",
            f"--tls-client-ca-file={authority.file}",
        ]
    )

    def as_user(name: str):
        certfile, keyfile = map(str, authority.issue(name))
        files = {"certfile": certfile, "keyfile": keyfile, "ca": str(authority.file)}
        return connected(f"127.0.0.1:{port}", use_ssl=True, **files)

    node.start()
    try:
        with as_user("ann") as ann, as_user("bob") as bob:
            ann.create("/a", b"hers", acl=CREATOR_ALL_ACL)
            assert [acl.id for acl in ann.get_acls("/a")[0]] == [("x509", "CN=ann")]
            with pytest.raises(NoAuthError):
                bob.get("/a")
            # A reply that follows an event must not wait in kazoo's TLS buffer until the next ping.
            connection, unread = ann._connection, []
            read = connection._read_socket

            def read_one(timeout_s):
                result = read(timeout_s)
                unread.append(connection._socket.pending())
                return result

            connection._read_socket = read_one
            for _ in range(3):
                ann.get("/a", watch=lambda event: None)
                ann.set("/a", b"")
                assert unread and not any(unread)
    finally:
        node.kill()
