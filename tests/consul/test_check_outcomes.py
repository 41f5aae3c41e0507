"""Checks of real servers have the same outcome at a real Consul, at our agent and at our node."""

import contextlib
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

import grpc
import pytest
from grpc_health.v1 import health, health_pb2_grpc

from coordinator.tools.localcluster import launch
from tests.cluster.harness import Cluster
from tests.consul.agents import start_agent
from tests.consul.conftest import api_of
from tests.consul.processes import Processes
from tests.consul.servers import real_consul
from tests.support.certificates import Authority
from tests.support.loopback import need_addresses
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

OK = b"HTTP/1.1 200 OK\r\n"
RAW = {
    "truncated": OK + b"Content-Length: 9\r\n\r\nshort",
    "bad-chunk": OK + b"Transfer-Encoding: chunked\r\n\r\nnonsense\r\n",
    "bad-gzip": OK + b"Content-Encoding: gzip\r\n\r\nplain",
    "long-header": OK + b"Policy: %b\r\n\r\n" % (b"x" * 100_000),
    "hints": b"HTTP/1.1 103 Early Hints\r\n\r\n" + OK + b"\r\n",
    "surplus": b"HTTP/1.1 204 No Content\r\nContent-Length: 2\r\n\r\nok",
    "bare": b"HTTP/1.0 200\n\n",
    "endless": OK + b"\r\nbeginning",
}
LOGIN = "Basic YTpi"


class Service(BaseHTTPRequestHandler):
    """Answers as the query says. At /expect, the query names what the request must have, with "-" for no header."""

    def answer(self):
        url = urlsplit(self.path)
        page, query = url.path[1:], dict(parse_qsl(url.query))
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if page in RAW:
            self.wfile.write(RAW[page])
            if page == "endless":
                self.rfile.read(1)
            return
        status = int(query.get("status", 200))
        own = {"method": self.command, "body": body}
        if page == "expect" and any(
            own.get(name, self.headers.get(name, "-")) != text for name, text in query.items()
        ):
            status = 400
        if page == "signed" and url.query != "key=a%2Fb%7e":
            status = 403
        self.send_response(status)
        if "to" in query:
            self.send_header("Location", query["to"])
        self.end_headers()
        self.wfile.write(b"the reason")

    do_GET = do_HEAD = do_POST = answer

    def log_message(self, *arguments):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 256

    def handle_error(self, *arguments):
        """Ignores the connections that checks end early, as they do after an invalid certificate."""


@contextlib.contextmanager
def web_server(host, files=None, ciphers=""):
    with Server((host, 0), Service) as server:
        if files:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*files)
            if ciphers:
                context.maximum_version = ssl.TLSVersion.TLSv1_2
                context.set_ciphers(ciphers)
            server.socket = context.wrap_socket(
                server.socket, server_side=True, do_handshake_on_connect=False
            )
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextlib.contextmanager
def grpc_server(files):
    server = grpc.server(ThreadPoolExecutor(2))
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    credentials = grpc.ssl_server_credentials([(files[1].read_bytes(), files[0].read_bytes())])
    ports = (
        server.add_insecure_port("127.0.0.1:0"),
        server.add_secure_port("127.0.0.1:0", credentials),
    )
    server.start()
    try:
        yield ports
    finally:
        server.stop(None).wait()


def cases(plain, other, secure, old, rpc, secure_rpc):
    """Returns the checks of the servers at these ports, by their expected status and their name."""
    here, there = f"http://localhost:{plain}", f"http://127.0.0.2:{other}"

    def expect(wanted):
        return f"/expect?{urlencode(wanted)}"

    def get(path, **more):
        return {"HTTP": here + path, **more}

    def redirect(to, status=302, **more):
        return get(f"/?{urlencode({'status': status, 'to': to})}", **more)

    post = {"Method": "POST", "Body": "x"}
    headers = {"Header": {"Host": ["shop"], "Authorization": [LOGIN], "Team": ["a"]}}
    passing = {
        **{page: get(f"/{page}") for page in RAW},
        "head": get("/", Method="HEAD"),
        "no-path": get("?a=b"),
        "user-agent": get(expect({"User-Agent": "Consul Health Check"})),
        "accept": get(expect({"Accept": "text/plain, text/*, */*"})),
        "own-accept": get(expect({"Accept": "a/b"}), Header={"Accept": ["a/b"]}),
        "no-type": get(expect({"Content-Type": "-", "body": "x"}), **post),
        "empty-host": get(expect({"Host": f"localhost:{plain}"}), Header={"Host": [""]}),
        "no-value": get(expect({"Team": "-"}), Header={"Team": []}),
        "to-path": redirect(expect({"Host": "shop", "Authorization": LOGIN}), **headers),
        "to-url": redirect(
            here + expect({"Host": f"localhost:{plain}", "Authorization": LOGIN}), **headers
        ),
        "to-other": redirect(there + expect({"Authorization": "-", "Team": "a"}), **headers),
        "to-no-path": redirect(there),
        "to-no-scheme": redirect(there.removeprefix("http:")),
        "to-capitals": redirect(here.upper()),
        "to-login": redirect(there.replace("//", "//a:b@") + expect({"Authorization": LOGIN})),
        "to-signed": redirect("a/../signed?key=a%2Fb%7e#part"),
        "to-dots": redirect(f"{there}/a/../bare?status=500"),
        "to-unescaped": redirect("/a b/\xe4"),
        "to-tls": redirect(f"https://localhost:{secure}/"),
        "to-get": redirect(expect({"method": "GET"}), 303, **post),
        "to-post": redirect(there + expect({"method": "POST", "body": "x"}), 307, **post),
        "tls": {"HTTP": f"https://localhost:{secure}/", **headers},
        "tls-unverified": {"HTTP": f"https://127.0.0.1:{secure}/", "TLSSkipVerify": True},
        "tls-old-cipher": {"HTTP": f"https://localhost:{old}/"},
        "grpc-tls": {"GRPC": f"localhost:{secure_rpc}", "GRPCUseTLS": True},
    }
    for number, host in enumerate(("", "LOCALHOST", "0.0.0.0", "[::]", "[::ffff:127.0.0.1]")):
        passing[f"http-{number}"] = {"HTTP": f"http://{host}:{plain}/"}
        passing[f"tcp-{number}"] = {"TCP": f"{host}:{plain}"}
        passing[f"grpc-{number}"] = {"GRPC": f"{host}:{rpc}"}
    critical = {
        "failing": get("/?status=503"),
        "unexpected": get(expect({"Team": "a"})),
        "to-nowhere": get("/?status=302"),
        "to-itself": redirect("#again"),
        "to-failing": redirect(f"{there}/?status=500"),
        "tls-wrong-name": {"HTTP": f"https://127.0.0.1:{secure}/"},
        "grpc-wrong-name": {"GRPC": f"127.0.0.1:{secure_rpc}", "GRPCUseTLS": True},
        "grpc-unknown": {"GRPC": f"localhost:{rpc}/other"},
    }
    return {"passing": passing, "warning": {"busy": get("/?status=429")}, "critical": critical}


@pytest.fixture
def checks(tmp_path, monkeypatch):
    need_addresses("127.0.0.2")
    authority = Authority(tmp_path)
    files = authority.issue("localhost")
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    monkeypatch.delenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", raising=False)
    with (
        web_server("127.0.0.1") as plain,
        web_server("127.0.0.2") as other,
        web_server("127.0.0.1", files) as secure,
        web_server("127.0.0.1", files, "ECDHE-ECDSA-AES128-SHA") as old,
        grpc_server(files) as rpc,
    ):
        yield cases(plain, other, secure, old, *rpc)


@pytest.fixture
def api(runner, checks, tmp_path, request):
    """Starts the program that runs the checks, after `checks` has named their authority in the environment."""
    if runner == "consul":
        with real_consul(tmp_path / "consul") as real:
            yield real
    elif runner == "node":
        # The usual nodes of tests are forked from a process that has an older environment.
        with contextlib.closing(Cluster(tmp_path / "node", launch.spawn)) as cluster:
            cluster.start(1)
            cluster.wait_accounts()
            yield api_of(cluster)
    else:
        with Processes(tmp_path / "programs") as processes:
            yield start_agent(processes, request.getfixturevalue("cluster"), "host")


@pytest.mark.parametrize("runner", ["consul", "agent", "node"])
def test_checks_have_the_same_outcome_everywhere(runner, checks, api):
    expected, refusals = {}, {}
    for status, named in checks.items():
        # Each check begins with another status than the expected one, so that it has to run.
        common = {
            "Interval": "2s",
            "Timeout": "3s",
            "Status": "critical" if status == "warning" else "warning",
        }
        for name, check in named.items():
            expected[name] = status
            reply = api.put("agent/service/register", {"Name": name, "Check": check | common})
            refusals[name] = ("refused", reply.text)

    def outcomes():
        listed = api.get("agent/checks").json.values()
        return refusals | {each["ServiceID"]: (each["Status"], each["Output"]) for each in listed}

    def wrong():
        return {name: found for name, found in outcomes().items() if found[0] != expected[name]}

    wait_until(lambda: not wrong(), 20, lambda: str(wrong()))
    for name in "failing", "busy":
        assert ("the reason" in outcomes()[name][1]) == (runner != "node")
