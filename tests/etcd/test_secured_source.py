"""`import-etcd` from a real etcd with TLS and a login, which restarts meanwhile."""

import os
import subprocess

import pytest

from tests.etcd import peers
from tests.support.bridging import bridging
from tests.support.imports import run
from tests.support.sources import Source, files, guarded

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


@pytest.mark.skipif(not peers.installed(), reason="etcd is not installed")
@pytest.mark.parametrize("version", ["debian", "newest"])
def test_an_import_names_mistakes_and_follows_across_restarts(tmp_path, version):
    with (
        Source(tmp_path, "etcd", "127.0.0.1") as source,
        guarded(tmp_path / "ours", "ours") as (node, tls, ours, _),
    ):
        url, peer = f"https://{source.address}", f"http://127.0.0.1:{source.spare_ports[0]}"
        variables = {
            "ETCDCTL_CACERT": str(source.tls.ca_file),
            "ETCDCTL_CERT": str(source.tls.cert_file),
            "ETCDCTL_KEY": str(source.tls.key_file),
            "ETCDCTL_USER": "root",
            "ETCDCTL_PASSWORD": "theirs",
        }

        def etcdctl(words):
            command = ["etcdctl", f"--endpoints={url}", "--dial-timeout=30s", *words.split()]
            return subprocess.run(command, env=os.environ | variables).returncode == 0

        server = [peers.DEBIAN if version == "debian" else peers.newest(), "--client-cert-auth"]
        server += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
        server += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        server += [f"--initial-cluster=default={peer}", f"--trusted-ca-file={source.tls.ca_file}"]
        server += [f"--cert-file={source.certificate}", f"--key-file={source.key}"]
        source.start(server, lambda: etcdctl("put /app/first 1"))
        assert all(
            map(etcdctl, ("user add root:theirs", "user grant-role root root", "auth enable"))
        )

        command = ["import-etcd", "--prefix=/app/", "--from", source.address, "--to", node.client]
        command += ["--user=root:ours", *files("", tls)]
        source.check_mistakes(command, tls)
        for mistake, cause in (
            ("--etcd-user=root:wrong", "authentication failed"),
            ("--etcd-user=", "permission denied"),
            (f"--from=localhost:{source.port}", "its certificate is not for localhost"),
            (f"--from={peer}", "it does not speak TLS"),
            ("--user=root:wrong", "coordinator refuses"),
        ):
            assert cause in run(*command, mistake, status=1, **variables).errors

        with bridging(tmp_path / "log", *command, **variables) as copy:
            copy.wait_for("copied 1")
            for number in range(4):
                source.restart(crash=number == 3)
                assert etcdctl(f"put /app/{number} 1")
                copy.wait(lambda key=f"/app/{number}": ours.get(key))
            assert copy.stop() == 0, copy.said()
