"""Runs nginx and HAProxy in front of a cluster: with their defaults, or with the files of deploy/."""

import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.clients.packages import need
from tests.cluster.harness import Cluster
from tests.support.certificates import Authority
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
LIFETIME_S = 900

NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http { access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .;
       scgi_temp_path .; %s }
"""
NGINX_DEFAULTS = """
upstream nodes { server 10.0.0.1:2379; server 10.0.0.2:2379; server 10.0.0.3:2379; }
server { listen 10.0.0.9:2379 http2; location / { grpc_pass grpc://nodes; } }
"""
HAPROXY_DEFAULTS = """
listen nodes
    mode {mode}
    option abortonclose
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    bind 10.0.0.9:2379 {protocol}
    server n1 10.0.0.1:2379 {protocol}
    server n2 10.0.0.2:2379 {protocol}
    server n3 10.0.0.3:2379 {protocol}
"""
FILES = {
    "nginx": NGINX % NGINX_DEFAULTS,
    "nginx-shipped": NGINX % (DEPLOY / "nginx.conf").read_text(),
    "haproxy-tcp": HAPROXY_DEFAULTS.format(mode="tcp", protocol=""),
    "haproxy-http": HAPROXY_DEFAULTS.format(mode="http", protocol="proto h2"),
    "haproxy-shipped": (DEPLOY / "haproxy.cfg").read_text(),
}
HTTP_FILES = {
    "nginx-http1": NGINX
    % NGINX_DEFAULTS.replace(" http2", "").replace("grpc_pass grpc", "proxy_pass http"),
    "haproxy-http1": HAPROXY_DEFAULTS.format(mode="http", protocol=""),
}
"""The proxy configurations for the HTTP API."""


def tls_edits(authority: Authority) -> dict[str, str]:
    """Returns the edits that turn TLS on in the shipped nginx configuration, as its first comment describes."""
    certificate, key = authority.issue("nginx", "127.0.0.1")
    user, user_key = authority.certify("user", "nginx")
    return {
        "#tls ": "",
        "grpc://": "grpcs://",
        "http://": "https://",
        " http2;": " ssl http2;",
        ":8080;": ":8080 ssl;",
        "/etc/nginx/coordinator/ca.pem": str(authority.file),
        "/etc/nginx/coordinator/server.pem": str(certificate),
        "/etc/nginx/coordinator/server.key": str(key),
        "/etc/nginx/coordinator/user-nginx.pem": str(user),
        "/etc/nginx/coordinator/user-nginx.key": str(user_key),
    }


@contextmanager
def proxy(
    kind: str,
    cluster: Cluster,
    folder: Path,
    ports: Sequence[int] = (),
    edits: Mapping[str, str] = {},
) -> Iterator[str]:
    """Runs a proxy with the configuration `kind` of FILES or HTTP_FILES, and yields its address.

    The proxy passes its first connection or stream to the first node. `ports` has the port of the yielded address, and
    the port on which the shipped nginx configuration serves HTTP. `edits` maps texts in the configuration to their
    replacements.
    """
    program = kind.partition("-")[0]
    need(program)
    port, http_port = ports or find_free_ports(2)
    text = (FILES | HTTP_FILES)[kind]
    for old, new in edits.items():
        text = text.replace(old, new)
    text = text.replace("10.0.0.9:2379", f"127.0.0.1:{port}")
    text = text.replace("10.0.0.9:8080", f"127.0.0.1:{http_port}")
    for number, node in enumerate(cluster.nodes, 1):
        bound = f"10.0.0.{number}:2379"
        text = text.replace(f"{bound} port 2381", f"{bound} port {node.http.rpartition(':')[2]}")
        text = text.replace(bound, node.client)
    file = folder / f"{kind}.conf"
    file.write_text(text)
    options = ["-p", str(folder), "-e", "stderr", "-c"] if program == "nginx" else ["-db", "-f"]
    with subprocess.Popen(["timeout", str(LIFETIME_S), program, *options, str(file)]) as process:
        try:
            wait_until(lambda: _is_bound(port) or process.poll() is not None)
            assert process.poll() is None
            yield f"127.0.0.1:{port}"
        finally:
            process.terminate()


def _is_bound(port: int) -> bool:
    """Returns whether a socket listens on `port`. A trial connection would advance the proxy's round robin."""
    return f":{port:04X} 00000000:0000 0A" in Path("/proc/net/tcp").read_text()
