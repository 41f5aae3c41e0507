"""`coordinator import-zookeeper` and `export-zookeeper`, with a real ZooKeeper that has awkward data."""

import contextlib
import struct
import zlib

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl, make_digest_acl_credential

from coordinator.gateways.zookeeper.jute import buffer
from coordinator_client import connect
from tests.support.imports import ODD_NAMES, following, kill_halfway, nodes, run, seeded
from tests.support.waiting import wait_until
from tests.zookeeper.differential.peers import class_path, real_zookeeper

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

INT_MAX = (1 << 31) - 1
REQUEST_BYTES_MAX = (1 << 20) - 1
DIGEST = ("--zookeeper-digest", "super:secret")
PROPERTIES = (
    f"-Dzookeeper.DigestAuthenticationProvider.superDigest={make_digest_acl_credential('super', 'secret')}",
    "-Djute.maxbuffer=3000000",
)
PRIVATE = [make_digest_acl("ann", "secret", all=True)]


@contextlib.contextmanager
def client_of(address: str, *auth: tuple[str, str]):
    client = KazooClient(address, auth_data=list(auth))
    client.start(60)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def write_snapshot(folder, numbers: dict[str, tuple[int, int, int]]) -> None:
    """Gives a server znodes with a version, a sequence number and an aversion that would take days to reach."""
    content = b"ZKSN" + struct.pack("!iqii", 2, -1, 0, 0)  # It has no sessions, and no ACLs.
    built_in = dict.fromkeys(("", "/zookeeper", "/zookeeper/quota"), (0, 0, 0))
    for path, each in (built_in | numbers).items():
        time_ms = 0 if path in built_in else 1 << 45
        stat = struct.pack("!qqqqiiiqq", 0, 0, time_ms, time_ms, *each, 0, 0)
        content += buffer(path.encode()) + buffer(b"") + struct.pack("!q", -1) + stat
    content += buffer(b"/")
    content += struct.pack("!q", zlib.adler32(content)) + buffer(b"/")
    (folder / "data" / "version-2").mkdir(parents=True)
    (folder / "data" / "version-2" / "snapshot.0").write_bytes(content)


def tree(client, path: str = "/") -> dict[str, tuple]:
    """Returns all that a client sees of the persistent znodes, except zxids."""
    (data, stat), (acl, _) = client.get(path), client.get_acls(path)
    found = {path: (data, acl, stat._replace(czxid=0, mzxid=0, pzxid=0))} if path != "/" else {}
    for name in set(client.get_children(path)) - {"zookeeper", "alive"}:
        found |= tree(client, f"{path.rstrip('/')}/{name}")
    return found


def fill(client, random) -> None:
    acls = [
        PRIVATE,
        [make_acl("world", "anyone", read=True), make_acl("ip", "10.0.0.0/8", all=True)],
        [make_acl("sasl", "kafka", write=True), *PRIVATE],
        None,
    ]
    paths = ["/odd"]
    client.create("/odd", None)
    for number in range(150):
        path = f"{random.choice(paths)}/{random.choice(ODD_NAMES)}{number}"
        data = random.choice([None, b"", random.randbytes(random.randrange(9000))])
        paths.append(client.create(path, data, random.choice(acls), sequence=random.random() < 0.3))
        for _ in range(random.randrange(3)):
            client.set(path := random.choice(paths), client.get(path)[0])
    client.delete(paths[-1])
    client.set_acls(paths[1], PRIVATE)
    client.create("/counters/high/item-", sequence=True)
    client.create("/largest", acl=PRIVATE)
    client.set("/largest", random.randbytes(REQUEST_BYTES_MAX - 20 - len("/largest")))
    client.create("/deep" * 128, makepath=True)
    client.create("/alive", ephemeral=True)


def test_awkward_data_moves_over_and_back(tmp_path, monkeypatch) -> None:
    random = seeded()
    monkeypatch.setenv("COORDINATOR_ZOOKEEPER_IMPORT", "true")
    high = random.randrange(1 << 30, INT_MAX - 10)
    numbers = {"/counters": (INT_MAX, 3, INT_MAX), "/counters/high": (high, high, 7)}
    numbers |= {"/counters/last": (0, INT_MAX - 1, 0), "/counters/wrapped": (-5, 0, 0)}
    write_snapshot(tmp_path, numbers)
    with (
        nodes(tmp_path) as cluster,
        real_zookeeper(tmp_path, class_path("debian"), *PROPERTIES) as (source, _),
        client_of(source, ("digest", "super:secret")) as theirs,
        client_of(
            target := cluster.nodes[0].gateways["zookeeper"], ("coordinator-import", "")
        ) as ours,
    ):
        fill(theirs, random)
        importing = ("import-zookeeper", "--from", source, "--once")
        command = (*importing, "--to", target)
        unfit = ["/huge", "/huge/child", "/" + "n" * 9000, "/deep" * 129]
        for path in unfit:
            theirs.create(path, bytes(2_000_000 * (path == "/huge")))

        plan = run(*command, *DIGEST, "--dry-run", status=1)
        assert len(plan.lines("would leave out")) == len(unfit) and tree(ours) == {}
        assert "'/counters/wrapped', but not its version" in plan.output
        assert [line.split()[2] for line in plan.lines("the setting")] == [
            "key_size_bytes_max",
            "request_size_bytes_max",
            "zookeeper_request_size_bytes_max",
        ]

        kill_halfway(target, 1_300_000, *importing, *DIGEST)
        assert ours.exists("/alive") and 0 < len(tree(ours)) < len(tree(theirs)) - len(unfit)
        assert "--overwrite" in run(*command, *DIGEST, status=1).errors
        ours.create("/stale")

        partial = run(*command, "--overwrite", status=1)
        assert "left out znode '/largest': its ACL in the ZooKeeper" in partial.output
        assert "--zookeeper-digest" in partial.output and ours.exists("/stale")

        done = run(*command, "--overwrite", *DIGEST, status=1)
        assert {line.split("'")[1] for line in done.lines("left out")} == set(unfit)
        assert done.lines("znode '/counters/wrapped' differs in version")
        # The session of the run that was killed does not own the ephemeral znode any more.
        assert not ours.exists("/alive") and not ours.exists("/stale")

        for path in (*reversed(unfit), "/counters/wrapped"):
            theirs.delete(path)
        assert run(*command, "--overwrite", *DIGEST).output.endswith(": no differences\n")
        assert tree(ours) == tree(theirs)
        for parent in ("/counters/high", "/counters/last", "/odd"):
            made = [each.create(f"{parent}/item-", sequence=True) for each in (ours, theirs)]
            assert made[0] == made[1]

        ours.set("/odd", b"newer")
        ours.set_acls("/odd", PRIVATE)
        ours.delete("/largest")
        ours.create("/added/child", None, PRIVATE, makepath=True)
        for _ in range(30):
            ours.delete(ours.create("/added/item-", sequence=True))
        run("export-zookeeper", "--from", target, "--to", source, "--once", "--overwrite", *DIGEST)
        one, other = ({path: each[:2] for path, each in tree(c).items()} for c in (ours, theirs))
        assert one == other
        assert theirs.create("/added/item-", sequence=True) == "/added/item-0000000031"


def test_an_export_names_what_zookeeper_does_not_take(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("COORDINATOR_ZOOKEEPER_IMPORT", "true")
    with (
        nodes(tmp_path) as cluster,
        connect(cluster.endpoints) as client,
        real_zookeeper(tmp_path, class_path("debian")) as (target, _),
        client_of(target) as theirs,
    ):
        client.put("/zk/app/large", bytes(1_200_000))
        client.put("/zk/app/small", "1")
        source = cluster.nodes[0].gateways["zookeeper"]
        done = run("export-zookeeper", "--from", source, "--to", target, "--once", status=1)
        assert done.lines("left out znode '/app/large'") and done.lines(
            "the setting jute.maxbuffer"
        )
        assert theirs.get_children("/app") == ["small"]


def test_changes_are_followed_while_the_leader_is_killed(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("COORDINATOR_ZOOKEEPER_IMPORT", "true")
    with (
        nodes(tmp_path, 3) as cluster,
        real_zookeeper(tmp_path, class_path("debian"), *PROPERTIES) as (source, _),
        client_of(source, ("digest", "super:secret")) as theirs,
        client_of(target := ",".join(n.gateways["zookeeper"] for n in cluster.nodes)) as ours,
    ):

        def exists(path: str):
            return ours.retry(ours.exists, path)

        for _ in range(300):
            theirs.create("/queue/item-", b"x", sequence=True, makepath=True)
        theirs.create("/gone/child/grandchild", makepath=True)
        theirs.create("/alive", ephemeral=True)
        with following("import-zookeeper", "--from", source, "--to", target, *DIGEST):
            ours.sync("/")
            assert exists("/alive").ephemeralOwner
            # Deletions that the source has reported need no confirmation.
            theirs.delete("/queue", recursive=True)
            wait_until(lambda: not exists("/queue"), 60)
            cluster.kill(cluster.leader())
            theirs.delete("/gone", recursive=True)
            theirs.create("/new/child", b"2", makepath=True)
            wait_until(lambda: exists("/new/child") and not exists("/gone"), 60)
            theirs.set_acls("/new", acl := [make_acl("world", "anyone", read=True)])
            wait_until(lambda: ours.retry(ours.get_acls, "/new")[0] == acl, 60)
        ours.sync("/")
        assert tree(ours) == tree(theirs) and not exists("/alive")


def test_chroots_and_wrong_addresses(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("COORDINATOR_ZOOKEEPER_IMPORT", "true")
    with (
        nodes(tmp_path) as cluster,
        real_zookeeper(tmp_path, class_path("debian")) as (source, _),
        client_of(source) as theirs,
        client_of(target := cluster.nodes[0].gateways["zookeeper"]) as ours,
    ):
        theirs.create("/kafka/brokers/ids", b"1", makepath=True)
        theirs.create("/other")
        alias = source.replace("127.0.0.1", "localhost")
        importing = ("import-zookeeper", "--once", "--to", target, "--from")
        assert "different clusters" in run(*importing, f"{source},{target}", status=1).errors
        exporting = ("export-zookeeper", "--once", "--overwrite", "--from")
        run(*importing, f"{source},{alias}/kafka")
        assert set(tree(ours)) == {"/brokers", "/brokers/ids"}
        run(*exporting, target, "--to", f"{source}/back/again")
        assert theirs.get("/back/again/brokers/ids")[0] == b"1" and theirs.exists("/other")


def test_only_a_super_user_may_import(tmp_path) -> None:
    with nodes(tmp_path) as cluster:
        address = cluster.nodes[0].gateways["zookeeper"]
        command = ("import-zookeeper", "--from", address, "--to", address, "--dry-run")
        assert "coordinator refuses the import" in run(*command, status=1).errors
        with connect(cluster.endpoints) as client:
            client.add_user("root", "secret")
            client.grant_role("root", "root")
            client.add_user("shop", "secret")
            client.put("/zk/a", "1")
            client.enable_auth()
        command += ("--zookeeper-digest", "root:secret", "--user")
        assert "role root" in run(*command, "shop", status=1, COORDINATOR_PASSWORD="secret").errors
        done = run(*command, "root", status=1, COORDINATOR_PASSWORD="secret")
        assert "the same cluster" in done.errors
        # Two endpoints are recognised as one cluster even if sessions need a login.
        both = f"{address},{address.replace('127.0.0.1', 'localhost')}/elsewhere"
        done = run(*command, "root", "--to", both, "--path", "/a", COORDINATOR_PASSWORD="secret")
        assert done.lines("would copy znode '/elsewhere/a'")
