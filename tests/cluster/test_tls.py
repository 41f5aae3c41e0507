"""Tests which clients a cluster accepts if it requires client certificates, and which errors refused clients get."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import httpx
import pytest

from coordinator.errors import ConfigError
from coordinator.server.bootstrap import join
from coordinator.server.gateways import SECTIONS
from coordinator.settings.core import Timing
from coordinator.settings.load import load
from coordinator.tools.localcluster.layout import plan_next_node
from coordinator_client import Tls, Unavailable, aio, connect
from tests.cluster.conftest import run_cluster
from tests.cluster.harness import Cluster
from tests.cluster.proxies import proxy, tls_edits
from tests.cluster.shell import Shell
from tests.support import imports
from tests.support.certificates import Authority, needs_openssl
from tests.support.hosts import HOST
from tests.support.ports import find_free_ports

pytestmark = needs_openssl


@dataclass
class Guarded:
    """The cluster, and the files that its clients need."""

    cluster: Cluster
    tls: Tls
    folder: Path
    authority: Authority

    @property
    def flags(self) -> list[str]:
        """Options with the names that coordctl, etcdctl and curl use."""
        tls = self.tls
        files = {"--cacert": tls.ca_file, "--cert": tls.cert_file, "--key": tls.key_file}
        return [str(word) for option in files.items() for word in option]


@pytest.fixture(scope="module")
def guarded(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[Guarded]:
    folder = tmp_path_factory.mktemp("tls")
    authority = Authority(folder)
    certificate, key = map(str, authority.issue("node", "127.0.0.1"))
    shown, shown_key = authority.issue("somebody")
    with pytest.MonkeyPatch.context() as patch:
        # Programs that start nodes pass on these variables, and also use them as clients.
        patch.setenv("COORDINATOR_TLS_CERT_FILE", certificate)
        patch.setenv("COORDINATOR_TLS_KEY_FILE", key)
        patch.setenv("COORDINATOR_TLS_CLIENT_CA_FILE", str(authority.file))
        patch.setenv("COORDINATOR_CACERT", str(authority.file))
        patch.setenv("COORDINATOR_CERT", str(shown))
        patch.setenv("COORDINATOR_KEY", str(shown_key))
        for cluster in run_cluster(folder / "cluster", request):
            yield Guarded(cluster, Tls(authority.file, shown, shown_key), folder, authority)


def run(*command: str) -> str:
    environment = {**os.environ, "ETCDCTL_API": "3"}
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, env=environment)
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done.stdout


@pytest.mark.ci
def test_the_library_and_coordctl(guarded: Guarded) -> None:
    endpoints = guarded.cluster.endpoints

    async def put() -> None:
        async with (
            aio.connect(endpoints, tls=guarded.tls, timeout_s=60) as client,
            client.session(60) as session,
            client.watch("/a") as watch,
        ):
            await session.put("/a", "1")
            assert (await watch.next(60)).events[0].kv.text == "1"
            await client.put("/b", "2")

    asyncio.run(put())
    with connect(endpoints, tls=guarded.tls) as client:
        assert client.get("/a") is None
        assert [client.status(endpoint).name for endpoint in endpoints] == ["n1", "n2", "n3"]
    shell = Shell(",".join(endpoints), Path("coordctl"))
    assert shell.text("get", "/b") == "2\n"
    for variable in ("CACERT", "CERT", "KEY"):
        shell.environment[f"COORDINATOR_{variable}"] = ""
    assert shell.text("get", "/b", *guarded.flags) == "2\n"
    urls = ",".join(f"https://{endpoint}" for endpoint in endpoints)
    assert shell.text("get", "/b", "--endpoints", urls, *guarded.flags) == "2\n"


@pytest.mark.full
def test_a_node_joins(guarded: Guarded) -> None:
    cluster = guarded.cluster
    spare = plan_next_node(cluster.path, cluster.nodes)
    with connect(cluster.endpoints, tls=guarded.tls) as client:
        client.add_member(spare.name, spare.peer)
        cluster.join()
        client.promote_member(spare.name, wait=True, timeout_s=30)
        assert [member.voter for member in client.members()] == [True] * 4


@pytest.mark.skipif(shutil.which("etcdctl") is None, reason="etcdctl is not installed")
def test_etcdctl(guarded: Guarded) -> None:
    command = ("etcdctl", "--endpoints", guarded.cluster.endpoints[0], *guarded.flags)
    assert run(*command, "put", "greeting", "hello") == "OK\n"
    # etcdctl uses the URLs that members report.
    statuses = json.loads(run(*command, "endpoint", "status", "--cluster", "-w", "json"))
    assert {each["Endpoint"] for each in statuses} >= {
        f"https://{endpoint}" for endpoint in guarded.cluster.endpoints[:3]
    }


@pytest.mark.full
def test_a_store_is_copied_over_tls(guarded: Guarded, tmp_path: Path) -> None:
    # The cluster supports etcd's API, so it can be source and target.
    endpoint = guarded.cluster.endpoints[0]
    with connect(endpoint, tls=guarded.tls) as client:
        client.put("/copied", "1")
    flags = guarded.flags
    theirs = [word.replace("--", "--etcd-", 1) if word.startswith("--") else word for word in flags]
    command = ("import-etcd", "--prefix=/copied", "--once", "--overwrite")
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("COORDINATOR_")]:
            patch.delenv(name)
        with imports.nodes(tmp_path) as plain:
            for sides in (
                ("--from", f"https://{endpoint}", *theirs, "--to", plain.endpoints[0]),
                ("--from", plain.endpoints[0], "--to", endpoint, *flags),
            ):
                done = imports.run(*command, *sides)
                assert done.output.endswith(": no differences\n") and "compared 1" in done.output


@pytest.mark.ci
@pytest.mark.skipif(HOST != "front", reason="grpcio's server only supports HTTP/2")
@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
def test_curl(guarded: Guarded) -> None:
    base = f"https://{guarded.cluster.endpoints[0]}"
    # curl offers HTTP/2 and HTTP/1 by default, and the node prefers HTTP/2.
    for version, flags in (("2", ()), ("1.1", ("--http1.1",))):
        command = ("curl", "-sS", "-w", "\n%{http_version}", *flags, *guarded.flags)
        output, _, spoken = run(*command, f"{base}/v3/kv/put", "-d", '{"key": "Zm9v"}').rpartition(
            "\n"
        )
        assert int(json.loads(output)["header"]["revision"]) > 1 and spoken == version
        assert json.loads(run(*command, f"{base}/health").partition("\n")[0])["health"] == "true"
    # Consecutive and concurrent requests on one connection.
    for flags in ((), ("--parallel",)):
        both = run("curl", "-sS", *flags, *guarded.flags, f"{base}/livez", f"{base}/readyz")
        assert both == "ok\nok\n"
    # The HTTP address reports the health of the node, but no data.
    plain = f"http://{guarded.cluster.nodes[0].http}"
    assert run("curl", "-sS", f"{plain}/readyz") == "ok\n"
    assert "use https" in run("curl", "-sS", f"{plain}/v3/kv/range", "-d", '{"key": "Zm9v"}')


@pytest.mark.ci
async def test_refused_clients_get_the_reason(guarded: Guarded, tmp_path: Path) -> None:
    endpoint, ours = guarded.cluster.endpoints[0], guarded.tls
    stranger = Authority(tmp_path)
    shown, key = stranger.issue("somebody")

    async def refusal(tls: Tls | None) -> str:
        async with aio.connect(endpoint, tls=tls, timeout_s=1) as client:
            with pytest.raises(Unavailable) as refused:
                await client.put("/a", "1")
            return str(refused.value).removeprefix(f"can't connect to {endpoint}: ")

    output = await asyncio.gather(
        refusal(None),
        refusal(Tls(ours.ca_file)),
        refusal(Tls(ours.ca_file, shown, key)),
        refusal(Tls(stranger.file, ours.cert_file, ours.key_file)),
        refusal(Tls(ours.ca_file, ours.cert_file, ours.key_file, "other")),
    )
    assert "requires an encrypted connection" in output[0]
    assert "requires a client certificate" in output[1]
    assert "does not accept the certificate" in output[2]
    assert output[3].startswith("its certificate can't be trusted: ")
    assert output[4].startswith("its certificate has other names than the endpoint")


def test_connecting_to_an_untrusted_node_fails_quickly(guarded: Guarded, tmp_path: Path) -> None:
    tls = Tls(Authority(tmp_path).file)
    with connect(guarded.cluster.endpoints, tls=tls, timeout_s=60) as client:
        begun = time.monotonic()
        with pytest.raises(Unavailable, match="can't be trusted"):
            client.get("/a")
        assert time.monotonic() - begun < 30


@pytest.mark.parametrize("scheme", ["", "https://"])
def test_a_client_says_that_its_endpoints_switch_the_variables_off(
    guarded: Guarded, scheme: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refusal(tls: Tls | None = None) -> str:
        with (
            connect(scheme + guarded.cluster.endpoints[0], tls=tls, timeout_s=60) as client,
            pytest.raises(Unavailable) as refused,
        ):
            client.get("/a")
        return str(refused.value)

    assert re.search(r"ignores COORDINATOR_CACERT.*tls=Tls.from_environment\(\)", refusal())
    assert "ignores" not in refusal(Tls())
    for variable in ("CACERT", "CERT", "KEY"):
        monkeypatch.delenv(f"COORDINATOR_{variable}")
    assert "ignores" not in refusal()


async def test_a_joining_node_names_the_setting_for_the_authority_of_the_others(
    guarded: Guarded, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COORDINATOR_TLS_CLIENT_CA_FILE", str(Authority(tmp_path).file))
    flags = {"name": "new", "join": guarded.cluster.endpoints[0]}
    with pytest.raises(ConfigError, match=r"can't be trusted.*ca\.pem.*tls_join_ca_file"):
        await join(replace(load(flags, sections=SECTIONS), timing=Timing(join_ms=1)))
    monkeypatch.setenv("COORDINATOR_TLS_JOIN_CA_FILE", str(guarded.tls.ca_file))
    with pytest.raises(ConfigError, match="has no member new"):
        await join(load(flags, sections=SECTIONS))


@pytest.mark.full
@pytest.mark.skipif(HOST != "front", reason="grpcio's server only supports HTTP/2")
@pytest.mark.parametrize("wrong", ["", "name", "authority"])
def test_nginx_with_tls_serves_only_from_nodes_that_it_has_verified(
    guarded: Guarded, tmp_path: Path, wrong: str
) -> None:
    authority = Authority(tmp_path) if wrong == "authority" else guarded.authority
    edits = tls_edits(guarded.authority) | {
        "coordinator.example.com": "other.example.com" if wrong == "name" else "node",
        "/etc/nginx/coordinator/ca.pem": str(authority.file),
    }
    ports = find_free_ports(2)
    with (
        proxy("nginx-shipped", guarded.cluster, tmp_path, ports, edits) as address,
        connect(address, tls=Tls(guarded.tls.ca_file), timeout_s=1 if wrong else 30) as client,
    ):
        url = f"https://127.0.0.1:{ports[1]}/api/v1/services"
        answer = httpx.get(url, verify=guarded.authority.client_context(), trust_env=False)
        assert answer.status_code == (502 if wrong else 200)
        if wrong:
            with pytest.raises(Unavailable, match="502"):
                client.get("/a")
        else:
            with client.register("proxied", "127.0.0.1", 1):
                assert len(client.instances("proxied")) == 1
