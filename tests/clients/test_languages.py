"""Runs the example services, callers and followers of settings of all languages together while nodes fail.

The programs are in examples/. They use Python, Node, Go and Java, and some use gRPC.
"""

import contextlib
import itertools
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from coordinator_client import Cause, Client, Tls, connect
from tests.clients.packages import need, npm
from tests.cluster.conftest import run_cluster
from tests.cluster.harness import Cluster
from tests.support.certificates import Authority, needs_openssl
from tests.support.waiting import wait_until

pytestmark = [needs_openssl, pytest.mark.timeout(600)]

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
KINDS = ("node", "go", "java", "grpc")
TTL_S = 10
GONE_S_MAX = 2
WAIT_S = 60


class Program:
    """A running example, and the lines that it has printed."""

    def __init__(self, command: list[str], variables: dict[str, str]) -> None:
        self.lines: list[str] = []
        self.process = subprocess.Popen(
            command,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        with self.process.stdout as lines:
            for line in lines:
                self.lines.append(line.strip())

    def close(self) -> None:
        self.process.kill()
        self.wait()

    def wait(self) -> int:
        status = self.process.wait(WAIT_S)
        self._reader.join()
        return status

    def lists(self) -> list[set[str]]:
        """Returns every list of endpoints that a caller has had."""
        return [set(line.split()[1:]) for line in self.lines if line.startswith("endpoints:")]

    def expect(self, condition: Callable[[], object]) -> None:
        wait_until(condition, WAIT_S, lambda: f"{self.process.args} printed {self.lines}", 0.01)

    def expect_text(self, text: str) -> None:
        self.expect(lambda: any(text in line for line in self.lines))

    def expect_list(self, endpoints: set[str]) -> None:
        self.expect(lambda: self.lists()[-1:] == [endpoints])


class Site:
    """A cluster, an operator's client, and the examples that use the cluster."""

    def __init__(self, cluster: Cluster, folder: Path, stack: contextlib.ExitStack) -> None:
        self.cluster, self._folder, self._stack = cluster, folder, stack
        self._variables = {"COORDINATOR_ENDPOINTS": ",".join(cluster.endpoints)}
        self.client = self._connect()

    def _connect(self, **login: str) -> Client:
        tls = Tls.from_environment()
        client = connect(self.cluster.endpoints, tls=tls, timeout_s=WAIT_S, **login)
        return self._stack.enter_context(client)

    def require_token(self) -> None:
        self.cluster.wait_accounts()
        client = self.client
        client.add_user("root", "secret")
        client.grant_role("root", "root")
        client.add_user("web")
        client.add_role("web")
        client.grant_role("web", "web")
        client.grant_permission("web", "read-write", "/services/web/", prefix=True)
        for prefix in ("/config/orders/", "/config/application/"):
            client.grant_permission("web", "read", prefix, prefix=True)
        self._variables["COORDINATOR_TOKEN"] = client.create_api_token("web").secret
        client.enable_auth()
        self.client = self._connect(user="root", password="secret")

    def start(self, kind: str, name: str, *arguments: str, **variables: str) -> Program:
        """Starts an example program. `name` is `service`, `caller` or `config`."""
        folder = self._folder / kind
        if kind == "go":
            self._build(folder, "go", "build", "-buildvcs=false", "-o", f"{folder}/", "./...")
            command = [str(folder / name)]
        elif kind == "java":
            sources = [path.name for path in (EXAMPLES / kind).glob("*.java")]
            self._build(folder, "javac", "-d", str(folder), *sources)
            command = ["java", "-XX:TieredStopAtLevel=1", "-cp", str(folder), name.capitalize()]
        elif kind == "java-source":
            need("javac")
            source = EXAMPLES / "java" / f"{name.capitalize()}.java"
            command = ["java", "-XX:TieredStopAtLevel=1", str(source)]
        else:
            need("node")
            command = ["node", str(EXAMPLES / kind / f"{name}.js")]
        if kind == "grpc":
            packages = npm("@grpc/grpc-js", "@grpc/proto-loader", name="grpc-js")
            variables["NODE_PATH"] = str(packages / "node_modules")
        program = Program([*command, *arguments], self._variables | variables)
        return self._stack.enter_context(contextlib.closing(program))

    def _build(self, folder: Path, *command: str) -> None:
        need(command[0])
        if not folder.exists():
            subprocess.run(command, cwd=EXAMPLES / folder.name, check=True, timeout=300)


class Greeting(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(b"hello from python")


@contextlib.contextmanager
def greeter() -> Iterator[int]:
    """Yields the port of a server for one of Python's instances."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Greeting) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch) -> Iterator[Site]:
    """Provides a `plain` or a `secure` site.

    A secure site has TLS, client certificates that give no rights, and a token that gives rights.
    """
    secure = request.param == "secure"
    if secure:
        authority = Authority(tmp_path)
        node, user = authority.issue("node", "127.0.0.1"), authority.certify("user", "stranger")
        for names, files in (
            (("TLS_CLIENT_CA_FILE", "TLS_CERT_FILE", "TLS_KEY_FILE"), node),
            (("CACERT", "CERT", "KEY"), user),
        ):
            for name, file in zip(names, (authority.file, *files), strict=True):
                monkeypatch.setenv(f"COORDINATOR_{name}", str(file))
    for cluster in run_cluster(tmp_path / "cluster", request):
        with contextlib.ExitStack() as stack:
            site = Site(cluster, tmp_path, stack)
            if secure:
                site.require_token()
            yield site
            if secure:
                site.client.disable_auth()  # so that the digests can be read


@pytest.mark.parametrize(
    ("site", "kinds", "pause_s"),
    [
        pytest.param("secure", ("node",), 0, marks=pytest.mark.full, id="node-secure"),
        pytest.param("plain", KINDS, TTL_S + 2, marks=pytest.mark.full, id="all-plain"),
        pytest.param("secure", KINDS, TTL_S + 2, marks=pytest.mark.full, id="all-secure"),
    ],
    indirect=["site"],
)
def test_instances_are_listed_exactly_while_they_live(
    site: Site, kinds: tuple[str, ...], pause_s: int
) -> None:
    """Each fault lasts until all programs have moved to another node. A node is paused for at least `pause_s`."""
    cluster, client = site.cluster, site.client
    services = {kind: site.start(kind, "service", kind) for kind in kinds}
    with (
        client.discover("web", healthy=True) as view,
        greeter() as port,
        greeter() as marker,
        client.register("web", "127.0.0.1", port, id="python", ttl_s=TTL_S),
    ):
        live = {each.id: each.endpoint for each in view.wait_for(len(kinds) + 1, WAIT_S)}
        everyone = set(live.values())
        callers = [site.start(kind, "caller") for kind in kinds]
        for caller in callers:
            caller.expect_list(everyone)
            caller.expect_text("hello from ")
        registered = revisions(client)
        notes = (f"note-{n}." for n in itertools.count())

        def all_are_connected() -> None:
            note = next(notes)
            for kind, service in services.items():
                client.set_instance_state("web", kind, "warning", note)
                service.expect_text(note)
            with client.register("web", "127.0.0.1", marker, id="marker"):
                for caller in callers:
                    caller.expect_list(everyone | {f"127.0.0.1:{marker}"})
            for caller in callers:
                caller.expect_list(everyone)
            assert everyone <= {instance.endpoint for instance in view.instances()}

        for node in (1, 2, 3):
            cluster.kill(node)
            all_are_connected()
            cluster.restart(node)
        for node in (1, 2, 3):
            cluster.wait_ready()
            cluster.pause(node)
            until = time.monotonic() + pause_s
            all_are_connected()
            wait_until(lambda until=until: time.monotonic() >= until)
            cluster.resume(node)
        for node in (1, 2, 3):
            cluster.wait_ready()
            cluster.restart(node)
            all_are_connected()

        assert revisions(client) == registered
        for caller in callers:
            assert all(everyone <= each for each in caller.lists()), caller.lines

        for kind, service in services.items():
            killed_at = time.monotonic()
            service.close()
            everyone.remove(live[kind])
            for caller in callers:
                caller.expect_list(everyone)
            wait_until(lambda: {each.endpoint for each in view.instances()} == everyone)
            assert time.monotonic() - killed_at < GONE_S_MAX, kind


@pytest.mark.parametrize("site", ["secure"], indirect=True)
@pytest.mark.parametrize(
    "kinds",
    [
        pytest.param(KINDS[:1], marks=pytest.mark.ci, id="node"),
        pytest.param(KINDS, marks=pytest.mark.full, id="all"),
    ],
)
def test_a_service_drains_and_deregisters_on_sigterm(site: Site, kinds: tuple[str, ...]) -> None:
    """The first node that each service tries is dead."""
    site.cluster.kill(1)
    for kind in kinds:
        service = site.start(kind, "service", kind)
        service.expect_text("registered")
        key = f"/services/web/state/{kind}"
        registered = site.client.get(key).mod_revision
        service.process.terminate()
        assert service.wait() == (143 if kind == "java" else 0), service.lines
        with site.client.watch(key, start_revision=registered + 1) as watch:
            events = [*watch.next(WAIT_S).events]
            while events[-1].is_put:
                events += watch.next(WAIT_S).events
        assert b"draining" in events[0].kv.value, service.lines
        assert events[-1].cause is Cause.DELETED, service.lines
    site.cluster.restart(1)


def revisions(client: Client) -> dict[str, int]:
    """Returns the revision of each instance, which changes if it is registered again or kept by the guard."""
    keys = client.range("/services/web/instances/", prefix=True).kvs
    return {key.name: key.mod_revision for key in keys}


@pytest.mark.parametrize("site", ["secure"], indirect=True)
@pytest.mark.parametrize(
    "kind",
    [pytest.param(k, marks=pytest.mark.ci if k == "node" else pytest.mark.full) for k in KINDS],
)
def test_a_program_ends_if_it_is_refused_and_hears_of_a_takeover(site: Site, kind: str) -> None:
    for arguments in (("service", "a"), ("caller",)):
        refused = site.start(kind, *arguments, COORDINATOR_TOKEN="wrong")
        assert refused.wait() != 0
        assert "token" in " ".join(refused.lines)
    first = site.start(kind, "service", "a")
    first.expect_text("registered")
    second = site.start(kind, "service", "a")
    first.expect_text("replaced")
    second.expect_text("registered")
    first.close()
    site.client.deregister("web", "a")
    second.expect_text("removed")


@pytest.mark.full
@pytest.mark.parametrize("site", ["plain"], indirect=True)
def test_the_java_examples_run_from_their_source(site: Site) -> None:
    """The manual starts them like this. The other tests compile them first, which makes each start quicker."""
    site.start("java-source", "service", "web-3").expect_text("registered")
    site.start("java-source", "caller").expect_text("hello from web-3")


@pytest.mark.full
@pytest.mark.parametrize("site", ["secure"], indirect=True)
def test_the_grpc_example_checks_the_address_in_a_certificate(site: Site) -> None:
    """It overrides the server's name for an IP address, which must not turn this check off."""
    port = site.cluster.endpoints[0].rpartition(":")[2]
    # This is another spelling of 127.0.0.1, and the certificate does not have it.
    caller = site.start("grpc", "caller", COORDINATOR_ENDPOINTS=f"[::ffff:127.0.0.1]:{port}")
    caller.expect_text("is not in the cert's list")
    assert not caller.lists()


@pytest.mark.parametrize("site", ["secure"], indirect=True)
@pytest.mark.parametrize(
    "kinds",
    [
        pytest.param(("node",), marks=pytest.mark.ci, id="node"),
        pytest.param(KINDS, marks=pytest.mark.full, id="all"),
    ],
)
def test_callers_start_without_a_majority(site: Site, kinds: tuple[str, ...]) -> None:
    cluster, key = site.cluster, "/services/web/instances/python"
    with greeter() as port:
        site.client.put(key, f'{{"address": "127.0.0.1", "port": {port}}}')
        site.start("node", "caller", COORDINATOR_ENDPOINTS=cluster.endpoints[2]).expect_text(
            "hello"
        )
        cluster.kill(1)
        cluster.kill(2)
        callers = [site.start(kind, "caller") for kind in kinds]
        late = site._connect(user="root", password="secret")
        with late.discover("web", allow_stale=True) as view:
            assert view.stale and [each.port for each in view.instances()] == [port]
            for caller in callers:
                caller.expect(lambda caller=caller: caller.lines.count("hello from python") > 2)
                assert len(caller.lists()) == 1, "a stale list that is no newer must be skipped"
            cluster.restart(1)
            cluster.restart(2)
            cluster.wait_ready()
            site.client.delete(key)
            for caller in callers:
                caller.expect_list(set())
            wait_until(lambda: not view.stale and not view.instances(), WAIT_S)


@pytest.mark.parametrize(
    ("site", "kinds"),
    [
        pytest.param("secure", ("node",), marks=pytest.mark.ci, id="node-secure"),
        pytest.param("plain", KINDS[:3], marks=pytest.mark.full, id="all-plain"),
        pytest.param("secure", KINDS[:3], marks=pytest.mark.full, id="all-secure"),
    ],
    indirect=["site"],
)
def test_programs_follow_their_settings(site: Site, kinds: tuple[str, ...]) -> None:
    """Each program prints every valid greeting once and nothing else, whichever node it asks."""
    cluster, client, expected = site.cluster, site.client, []
    programs = [site.start(kind, "config") for kind in kinds]

    def greetings(program: Program) -> list[str]:
        return [line for line in program.lines if line.startswith("greeting: ")]

    def expect(greeting: str) -> None:
        expected.append(f"greeting: {greeting}")
        for program in programs:
            program.expect(lambda program=program: greetings(program) == expected)

    expect("hello")
    client.put("/config/application/default.yaml", "greeting: shared")
    expect("shared")
    client.put("/config/orders/prod.yaml", "greeting: own")
    expect("own")

    # Without its profile's document, a program would fall back to the shared greeting.
    client.put("/config/orders/prod.yaml", "greeting: [")
    leader = cluster.leader()
    cluster.kill(leader)
    client.put("/config/orders/prod.yaml", "greeting: corrected")
    expect("corrected")
    cluster.restart(leader)

    # Whichever node a program has chosen, it loses that node once.
    for node in (1, 2, 3) if len(kinds) > 1 else ():
        cluster.wait_ready()
        cluster.kill(node)
        client.put("/config/orders/prod.yaml", f"greeting: without {node}")
        client.put("/config/orders/prod.yaml", "greeting: [")
        expect(f"without {node}")
        cluster.restart(node)
    client.delete("/config/orders/prod.yaml")
    expect("shared")


@pytest.mark.full
@pytest.mark.parametrize("site", ["secure"], indirect=True)
def test_a_program_waits_for_valid_settings_and_ends_if_it_is_refused(site: Site) -> None:
    site.client.put("/config/orders/prod.yaml", "greeting: [")
    programs = [site.start(kind, "config") for kind in KINDS[:3]]
    for kind in KINDS[:3]:
        refused = site.start(kind, "config", COORDINATOR_TOKEN="wrong")
        assert refused.wait() != 0
        assert "token" in " ".join(refused.lines)
    for program in programs:
        program.expect_text("INVALID_DOCUMENT")
    site.client.put("/config/orders/prod.yaml", "greeting: corrected")
    for program in programs:
        program.expect_text("greeting: corrected")
        assert "greeting: hello" not in program.lines
