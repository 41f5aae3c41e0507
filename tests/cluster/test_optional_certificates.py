"""Tests `tls_client_cert_optional` while a cluster changes. test_login_table.py has the rules for each port."""

import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

import grpc
import httpx
import pytest
import redis

from coordinator.access.tokens import issue_ticket
from coordinator.features.flags.ofrep import EVENTS
from coordinator.state.accounts import Accounts
from coordinator.tools.localcluster.layout import plan_next_node
from coordinator_client import CoordinatorError, connect
from coordinator_client.pb import cluster_pb2
from coordinator_common.grpc_channel import open_channel
from tests.clients.xds.programs import Programs, bootstrap
from tests.cluster.secured import OPTIONAL, PASSWORD, TOKEN, secured
from tests.support.waiting import wait_until

WAIT_S = 60


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with secured(
        tmp_path_factory.mktemp("optional"), 1, auth_from_start=True, **OPTIONAL
    ) as cluster:
        yield cluster


def https(cluster, port="client", shown=None, **options):
    url, context = (
        f"https://{cluster.nodes[0].addresses[port]}",
        cluster.authority.client_context(shown=shown),
    )
    return httpx.Client(base_url=url, verify=context, trust_env=False, timeout=WAIT_S, **options)


def connection(cluster, context, port="client", session=None):
    host, _, number = cluster.nodes[0].addresses[port].partition(":")
    plain = socket.create_connection((host, int(number)), WAIT_S)
    return context.wrap_socket(plain, server_hostname=host, session=session)


def who(connected):
    connected.sendall(b"GET /api/v1/me HTTP/1.1\r\nHost: localhost\r\n\r\n")
    reply = b""
    while b"page_token" not in reply:
        if not (piece := connected.recv(4096)):
            raise ConnectionError
        reply += piece
    return reply.partition(b'"user":')[2].partition(b",")[0].strip().decode()


@pytest.mark.ci
def test_four_letter_words_need_tls(single):
    with connection(single, single.authority.client_context(), "zookeeper") as secure:
        address = secure.getpeername()
        secure.sendall(b"ruok\n")
        assert secure.recv(99) == b"imok"
    with socket.create_connection(address, WAIT_S) as plain, suppress(ConnectionResetError):
        plain.sendall(b"ruok\n")
        assert b"imok" not in plain.recv(99)


@pytest.mark.ci
@pytest.mark.parametrize(("user", "named"), [("", "null"), ("ann", '"ann"')])
def test_a_resumed_session_has_the_certificate_of_its_first_handshake(single, user, named):
    context = single.authority.client_context(
        shown=single.authority.certify("user", user) if user else None
    )
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with (
        connection(single, context) as first,
        connection(single, context, session=first.session) as second,
    ):
        assert second.session_reused
        assert who(first) == who(second) == named


@pytest.mark.ci
def test_a_revocation_hits_resumed_sessions_and_spares_clients_without_certificates(single):
    shown = single.authority.certify("user", "bob")
    bob, nobody = single.authority.client_context(shown=shown), single.authority.client_context()
    bob.maximum_version = nobody.maximum_version = ssl.TLSVersion.TLSv1_2
    with (
        connection(single, bob) as first,
        connection(single, bob, session=first.session) as revoked,
        connection(single, nobody) as spared,
        connection(single, nobody, session=spared.session) as resumed,
    ):
        assert revoked.session_reused and resumed.session_reused
        assert [who(each) for each in (revoked, spared, resumed)] == ['"bob"', "null", "null"]
        single.authority.revoke(shown[0])
        with pytest.raises((ConnectionError, ssl.SSLError)):
            wait_until(lambda: not who(revoked), WAIT_S)
        with connection(single, nobody) as after_reload:
            assert who(spared) == who(resumed) == who(after_reload) == "null"


@pytest.mark.ci
@pytest.mark.parametrize("port", ["client", "peer"])
@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_the_log_names_an_expired_certificate(single, port, version):
    name = f"{port}-{version.value}"
    context = single.authority.client_context(
        shown=single.authority.certify("user", name, expired=True)
    )
    context.maximum_version = version
    with (
        pytest.raises((ssl.SSLError, ConnectionError)),
        connection(single, context, port) as refused,
    ):
        who(refused)
    wait_until(lambda: f"'{name}' expired on" in single.log(1), WAIT_S, lambda: single.log(1))


@pytest.mark.ci
def test_consuls_anonymous_token_gives_only_what_it_was_granted(single):
    with https(single, "consul", single.of_root) as root, https(single, "consul") as nobody:
        for key in ("open", "closed"):
            root.put(f"/v1/kv/{key}", content="1").raise_for_status()
        assert nobody.get("/v1/kv/open").status_code == 403
        assert nobody.put("/v1/acl/bootstrap").status_code == 403
        policy = {"Name": "open", "Rules": 'key "open" { policy = "read" }'}
        root.put("/v1/acl/policy", json=policy).raise_for_status()
        anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002"
        root.put(anonymous, json={"Policies": [{"Name": "open"}]}).raise_for_status()
        assert nobody.get("/v1/kv/open").status_code == 200
        assert (
            nobody.get("/v1/kv/closed").status_code == nobody.put("/v1/kv/open").status_code == 403
        )
    with https(single) as nobody:
        assert nobody.get("/api/v1/keys/consul/open").status_code == 401


@pytest.mark.full
@pytest.mark.parametrize("authentication", [False, True])
def test_a_node_joins_only_with_its_certificate(tmp_path, authentication):
    with (
        secured(tmp_path, 1, auth_from_start=authentication, **OPTIONAL) as cluster,
        cluster.connect(*cluster.of_root) as root,
    ):
        spare = plan_next_node(cluster.path, cluster.nodes)
        root.add_member(spare.name, spare.peer)
        credentials = grpc.ssl_channel_credentials(cluster.authority.file.read_bytes())
        request = cluster_pb2.JoinRequest(name=spare.name)
        with (
            open_channel(cluster.endpoints[0], credentials) as channel,
            pytest.raises(grpc.RpcError, match=r"--join-secret|clients with a certificate"),
        ):
            channel.unary_unary("/coordinator.v1.Cluster/Join")(request.SerializeToString(), WAIT_S)
        cluster.join()
        root.promote_member(spare.name, wait=True, timeout_s=WAIT_S)


@pytest.mark.full
def test_turning_authentication_off_opens_nothing(tmp_path):
    with secured(tmp_path, 2) as cluster, ExitStack() as stack:
        enter = stack.enter_context
        cluster.settings = OPTIONAL
        cluster.restart(1)
        root, elsewhere = (enter(cluster.connect(*cluster.of_root, node=i)) for i in (1, 2))
        assert enter(https(cluster, "consul")).put("/v1/acl/bootstrap").status_code == 403
        # A cluster has no signing key before authentication is on, so anybody can compute this ticket.
        events = f"{EVENTS}?ticket={issue_ticket(Accounts(), '', 2**32)}"
        assert enter(enter(https(cluster)).stream("GET", events)).status_code == 401
        root.enable_auth()
        with pytest.raises(CoordinatorError, match=r"turned off.*tls_client_cert_optional"):
            root.disable_auth()

        nobody, ann = enter(https(cluster)), enter(https(cluster, headers={"Authorization": TOKEN}))
        flags = ann.post("/ofrep/v1/evaluate/flags", json={"context": {}}).json()
        with_ticket = flags["eventStreams"][0]["endpoint"]["requestUri"]
        watch = enter(enter(cluster.connect(node=1, user="ann", password=PASSWORD)).watch("/a"))
        host, _, port = cluster.nodes[0].addresses["redis"].partition(":")
        tls = {"ssl": True, "ssl_ca_certs": str(cluster.authority.file), "socket_timeout": WAIT_S}
        tls["ssl_exclude_verify_flags"] = [ssl.VERIFY_X509_STRICT]  # This CA has no `keyUsage`.
        publisher = enter(
            redis.Redis(host, int(port), username="ann", password=PASSWORD, retry=None, **tls)
        )
        assert publisher.publish("news", "1") == 0
        waiting = enter(connection(cluster, cluster.authority.client_context(), "redis"))
        waiting.sendall(b"PUBLISH news 1\r\n")
        assert waiting.recv(4096).startswith(b"-NOAUTH")

        # The other node lacks the setting, so it accepts this request.
        elsewhere.disable_auth()
        root.put("/a", "secret")
        with pytest.raises(CoordinatorError, match="clients with a certificate"):
            watch.next(WAIT_S)
        with pytest.raises(redis.RedisError):
            publisher.publish("news", "1")
        with pytest.raises((ConnectionError, ssl.SSLError)):
            who(waiting)
        for each in (nobody, ann):
            assert each.get("/api/v1/keys/a").json()["reason"] == "NOT_SET_UP"
        assert enter(nobody.stream("GET", with_ticket)).is_client_error
        root.enable_auth()
        assert ann.get("/api/v1/keys/a").is_success


@pytest.mark.full
def test_clients_without_tls_are_served_while_a_cluster_changes_to_it(tmp_path):
    with (
        secured(tmp_path, 1, tls_optional=True, **OPTIONAL) as cluster,
        connect(cluster.endpoints, timeout_s=WAIT_S) as plain,
    ):
        assert plain.put("/a").revision


@pytest.mark.full
def test_a_node_that_has_missed_auth_enable_sends_clients_elsewhere(tmp_path):
    with secured(tmp_path, 3, **OPTIONAL) as cluster:
        cluster.kill(1)
        with cluster.connect(*cluster.of_root) as root:
            root.enable_auth()
        cluster.kill(2)
        cluster.kill(3)
        cluster.restart(1)
        with https(cluster, headers={"Authorization": TOKEN}) as ann:
            assert ann.post("/v3/kv/range", json={"key": "L2E="}).status_code == 503
            assert ann.get("/api/v1/me").status_code == 503
            cluster.recover()
            wait_until(lambda: ann.get("/api/v1/me").is_success, WAIT_S)


@contextmanager
def writing(client, key):
    """Writes and reads a key during the block, and fails if any call does."""
    done = threading.Event()

    def write():
        while not done.wait(0.01):
            assert client.put(key).revision == client.get(key).mod_revision

    client.put(key)
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
        writer.result()
    assert client.get(key).version > 1


@pytest.mark.full
@pytest.mark.timeout(300)
def test_a_running_cluster_changes_node_by_node_and_back_without_a_failed_call(tmp_path):
    with (
        secured(tmp_path, 3, auth_from_start=True) as cluster,
        cluster.connect(*cluster.of_root) as root,
        Programs("python", root, "shop") as programs,
        root.lock("held", ttl_s=WAIT_S) as lock,
        writing(root, "/certificate"),
    ):
        programs.add("0")
        caller = programs.caller(bootstrap("--endpoints", ",".join(cluster.endpoints)))
        caller.reaches("0")
        with caller.busy() as outcomes:
            cluster.settings |= OPTIONAL
            for i in (1, 2, 3):
                cluster.restart(i)
                # This client also has the addresses of the nodes that still refuse it.
                with cluster.connect(user="ann", password=PASSWORD) as ann:
                    ann.put("/password")
            programs.add("1")
            wait_until(lambda: "1" in outcomes, WAIT_S)
            with cluster.connect(user="ann", password=PASSWORD) as ann, writing(ann, "/password"):
                cluster.kill(cluster.leader())
                cluster.recover()
            cluster.settings = {"auth_from_start": True}
            for i in (1, 2, 3):
                cluster.restart(i)
        assert set(outcomes) == {"0", "1"} and lock.held
        with https(cluster, auth=("ann", PASSWORD)) as ann, pytest.raises(httpx.TransportError):
            ann.get("/api/v1/me")
