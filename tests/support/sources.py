"""Sources and targets of imports and bridges that require TLS, a client certificate and a login."""

import contextlib
import http.client
import json
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from coordinator_client import Tls, connect
from tests.cluster.harness import Cluster
from tests.support.certificates import Authority
from tests.support.imports import run
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

START_S = 300.0


@contextlib.contextmanager
def guarded(folder: Path, password: str):
    """Yields a node, its TLS files, a client, and a token of the user `bridge`."""
    folder.mkdir()
    authority = Authority(folder)
    certificate, key = authority.issue("node", "127.0.0.1")
    tls = Tls(authority.file, *authority.issue("stranger"))
    variables = {
        "TLS_CERT_FILE": certificate,
        "TLS_KEY_FILE": key,
        "TLS_CLIENT_CA_FILE": tls.ca_file,
    }
    variables |= {"CACERT": tls.ca_file, "CERT": tls.cert_file, "KEY": tls.key_file}
    with contextlib.ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            for name, file in variables.items():
                patch.setenv(f"COORDINATOR_{name}", str(file))
            cluster = stack.enter_context(contextlib.closing(Cluster(folder / "cluster")))
            cluster.start(1)
            cluster.wait_accounts()
        with connect(cluster.endpoints, tls=tls) as client:
            client.add_user("root", password)
            client.grant_role("root", "root")
            client.add_user("bridge", password)
            client.add_role("bridge")
            client.grant_role("bridge", "bridge")
            client.grant_permission("bridge", "read-write", "/services/", prefix=True)
            client.enable_auth()
        client = connect(cluster.endpoints, tls=tls, user="root", password=password)
        yield (
            cluster.nodes[0],
            tls,
            stack.enter_context(client),
            client.create_api_token("bridge").secret,
        )


def files(prefix: str, tls: Tls) -> list[str]:
    named = {"cacert": tls.ca_file, "cert": tls.cert_file, "key": tls.key_file}
    return [f"--{prefix}{name}={file}" for name, file in named.items()]


class Source(contextlib.ExitStack):
    """A real server of another system, with its own CA. It is killed at the end of the `with` block."""

    def __init__(self, folder: Path, *names: str) -> None:
        """`names` are the host name and the addresses in the server's certificate."""
        super().__init__()
        self.folder, self.authority = folder, Authority(folder)
        self.certificate, self.key = self.authority.issue(*names)
        self.tls = Tls(self.authority.file, *self.authority.issue("mover"))
        self.port, *self.spare_ports = find_free_ports(3)
        self.address = f"127.0.0.1:{self.port}"

    def start(self, command, serves) -> None:
        """Runs the server, and waits until `serves()` is true."""
        self._how, log = (command, serves), self.folder / "source.log"
        with log.open("ab") as output:
            self._process = subprocess.Popen(command, cwd=self.folder, stdout=output, stderr=output)
        self.callback(self.enter_context(self._process).kill)

        def ready():
            assert self._process.poll() is None, log.read_text()
            with contextlib.suppress(OSError):
                return serves()

        wait_until(ready, START_S, log.read_text, poll_s=0.3)

    def restart(self, *, crash: bool = False) -> None:
        self._process.kill() if crash else self._process.terminate()
        self._process.wait(START_S)
        self.start(*self._how)

    def context(self):
        context = self.authority.client_context(shown=(self.tls.cert_file, self.tls.key_file))
        context.check_hostname = False
        return context

    def ask(self, headers: dict[str, str], method: str, path: str, body: object = None) -> str:
        """Returns the body of the answer to an HTTPS request. Raises OSError unless the request succeeds."""
        link = http.client.HTTPSConnection(self.address, timeout=60, context=self.context())
        kinds = dict.fromkeys(("Accept", "Content-Type"), "application/json")
        with contextlib.closing(link):
            link.request(method, path, body and json.dumps(body), kinds | headers)
            answer = link.getresponse()
            if answer.status >= 300:
                raise OSError(answer.status, answer.read())
            return answer.read().decode()

    def check_mistakes(self, command: list[str], foreign: Tls, **variables: str) -> None:
        """Checks that each wrong set of TLS files for the source ends a command with its own cause."""
        prefix, ca = command[0].partition("-")[2] + "-", self.tls.ca_file
        for options, cause in (
            ([], f"it requires TLS; give its CA with --{prefix}cacert"),
            (files(prefix, replace(self.tls, ca_file=foreign.ca_file)), "can't be trusted"),
            ([f"--{prefix}cacert={ca}"], "it requires a client certificate"),
            (files(prefix, replace(foreign, ca_file=ca)), "it does not accept the certificate"),
        ):
            said = run(*command, *options, status=1, **variables).errors
            # A command says "does not answer" only after it has tried in vain for a long time.
            assert cause in said and "does not answer" not in said, said
