"""Runs Traefik and nginx in front of a cluster, so that a test can restart and reload them as an operator does."""

import json
import os
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import Self

import httpx

from tests.clients.packages import conda, need
from tests.cluster.proxies import FILES, LIFETIME_S, tls_edits
from tests.support.certificates import Authority
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

GRACE = "1s"
"""How long a proxy that stops or reloads waits for open streams, which never end by themselves."""


class Proxy(ABC):
    """A proxy that runs within a `with` block. With an authority, it ends TLS, and encrypts again towards the nodes."""

    def __init__(self, nodes: Sequence[str], folder: Path, authority: Authority | None) -> None:
        self._nodes, self._folder, self._authority = nodes, folder, authority
        self._port, self._other_port = find_free_ports(2)
        self.address = f"127.0.0.1:{self._port}"
        self._generation = 0
        """The number of reloads. The proxy sends it in a header, which shows that it uses its new configuration."""
        self._process: subprocess.Popen[bytes]

    def __enter__(self) -> Self:
        self._configure()
        self._start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()

    def restart(self) -> None:
        """Lets the proxy stop in its own way, and starts it again."""
        self._process.terminate()
        self._process.wait()
        self._start()

    def crash(self) -> None:
        """Kills the proxy, and starts it again."""
        self.__exit__()
        self._start()

    def reload(self) -> None:
        """Makes the running proxy use a changed configuration."""
        self._generation += 1
        self._configure()
        self._announce_change()
        wait_until(self._serves)

    def _start(self) -> None:
        command = ["timeout", "--foreground", str(LIFETIME_S), *self._command()]
        self._process = subprocess.Popen(command, process_group=0)
        try:
            wait_until(lambda: self._process.poll() is not None or self._serves())
            assert self._process.poll() is None
        except BaseException:
            self.__exit__()
            raise

    def _serves(self) -> bool:
        scheme = "https" if self._authority else "http"
        verify = self._authority.client_context() if self._authority else False
        url = f"{scheme}://127.0.0.1:{self._http_port}/livez"
        try:
            answer = httpx.get(url, verify=verify, trust_env=False)
        except httpx.TransportError:
            return False
        return answer.headers.get("generation") == str(self._generation)

    @property
    @abstractmethod
    def _http_port(self) -> int: ...

    @abstractmethod
    def _command(self) -> list[str]: ...

    @abstractmethod
    def _configure(self) -> None: ...

    @abstractmethod
    def _announce_change(self) -> None: ...


class Traefik(Proxy):
    """Traefik, which puts the calls of all its clients on one connection to each node."""

    @property
    def _http_port(self) -> int:
        return self._port

    def _command(self) -> list[str]:
        entry = "--entrypoints.nodes"
        return [
            str(conda("traefik=3.7.1", name="traefik") / "traefik"),
            *("--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"),
            f"{entry}.address={self.address}",
            f"{entry}.transport.respondingTimeouts.readTimeout=0",
            f"{entry}.transport.lifeCycle.graceTimeOut={GRACE}",
            f"--providers.file.filename={self._folder / 'routes.yaml'}",
            "--providers.providersThrottleDuration=100ms",
        ]

    def _configure(self) -> None:
        scheme = "https" if self._authority else "h2c"
        router = {"rule": "PathPrefix(`/`)", "service": "nodes", "middlewares": ["mark"]}
        mark = {"customResponseHeaders": {"generation": str(self._generation)}}
        servers = [{"url": f"{scheme}://{node}"} for node in self._nodes]
        # A changed transport makes Traefik open new connections to the nodes.
        transport = {"maxIdleConnsPerHost": 10 + self._generation}
        routes = {
            "http": {
                "routers": {"nodes": router},
                "middlewares": {"mark": {"headers": mark}},
                "services": {
                    "nodes": {"loadBalancer": {"servers": servers, "serversTransport": "nodes"}}
                },
                "serversTransports": {"nodes": transport},
            }
        }
        if self._authority:
            certificate, key = map(str, self._authority.issue("traefik", "127.0.0.1"))
            default = {"defaultCertificate": {"certFile": certificate, "keyFile": key}}
            routes["tls"] = {"stores": {"default": default}}
            router["tls"] = {}
            transport["rootCAs"] = [str(self._authority.file)]
        (self._folder / "routes.new").write_text(json.dumps(routes))
        (self._folder / "routes.new").replace(self._folder / "routes.yaml")

    def _announce_change(self) -> None:
        """Does nothing, because Traefik watches its file."""


class Nginx(Proxy):
    """nginx with the configuration of deploy/, and with the master process that a reload needs."""

    @property
    def _http_port(self) -> int:
        return self._other_port

    def _command(self) -> list[str]:
        need("nginx")
        return ["nginx", "-p", str(self._folder), "-e", "stderr", "-c", "nginx.conf"]

    def _configure(self) -> None:
        edits = tls_edits(self._authority) if self._authority else {}
        # Root's workers would otherwise run as a user who can't write to the test's folder.
        user = "user root;" if os.getuid() == 0 else ""
        edits |= {
            "coordinator.example.com": "node",
            "master_process off;": f"{user} worker_shutdown_timeout {GRACE};",
            "access_log off;": f"access_log off; add_header generation {self._generation} always;",
            "10.0.0.9:2379": self.address,
            "10.0.0.9:8080": f"127.0.0.1:{self._other_port}",
        }
        edits |= {f"10.0.0.{number}:2379": node for number, node in enumerate(self._nodes, 1)}
        text = FILES["nginx-shipped"]
        for old, new in edits.items():
            text = text.replace(old, new)
        (self._folder / "nginx.conf").write_text(text)

    def _announce_change(self) -> None:
        os.kill(int((self._folder / "nginx.pid").read_text()), signal.SIGHUP)
