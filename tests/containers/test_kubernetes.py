"""deploy/kubernetes.yaml, by the commands of docs/operate/containers.md, with the real control plane of Kubernetes."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest

from scripts.environment import ROOT
from tests.clients.kubernetes import control_plane
from tests.clients.packages import need
from tests.cluster.harness import wait_until
from tests.cluster.machines import network
from tests.containers.engine import WAIT_S, output, run
from tests.containers.kubelet import EXEC, Kubelet
from tests.etcd.peers import Etcds
from tests.support.doc_blocks import read_blocks
from tests.test_docs import BASH, BLOCKS

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]

PAGE = ROOT / "docs/operate/containers.md"
MANIFESTS = str(ROOT / "deploy/kubernetes.yaml")
NAMESPACE = "coordinator"
PODS = [f"coordinator-{n}" for n in range(3)]
WRITER = """
import itertools, select, sys
from coordinator_client import Tls, connect
nodes = [f"coordinator-{n}.coordinator-nodes.coordinator.svc:2379" for n in range(3)]
tls = Tls("certs/ca.pem", "certs/user-root.pem", "certs/user-root.key")
with connect(nodes, tls=tls, timeout_s=120) as client:
    for number in itertools.count():
        client.put(f"/written/{number}", "")
        print(f"/written/{number}", flush=True)
        if select.select([sys.stdin], [], [], 0.2)[0]:
            break
"""


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory):
    need("etcd")
    folder = tmp_path_factory.mktemp("kubernetes")
    with Etcds(folder / "etcd", 1) as etcd, control_plane(folder, etcd.endpoints) as kubernetes:
        yield kubernetes


@pytest.fixture
def kubelet(kubernetes, image, tmp_path):
    need("curl")
    api = httpx.Client(
        base_url=f"https://127.0.0.1:{kubernetes.port}",
        headers={"Authorization": "Bearer secret"},
        verify=False,
        trust_env=False,
        timeout=WAIT_S,
    )
    ended = threading.Event()

    def work():
        while not ended.wait(1):
            kubelet.step()

    with network(24) as machines, api, ThreadPoolExecutor(1) as pool:
        kubelet = Kubelet(api, NAMESPACE, image, machines, tmp_path)
        working = pool.submit(work)
        try:
            yield kubelet
        finally:
            ended.set()
            working.exception()
            kubelet.close()
            for log in tmp_path.glob("*.pod.log"):
                print(f"--- {log.name}\n{log.read_text()[-4_000:]}")
        working.result()


class Operator:
    """Has `kubectl` for the test's API server, and `coordctl` in the network of the pods."""

    def __init__(self, kubernetes, kubelet, folder):
        self._folder, programs = folder, folder / "programs"
        programs.mkdir()
        shutil.copytree(ROOT / "deploy", folder / "deploy")
        resolve = f'mount --bind {shlex.quote(str(kubelet.hosts))} /etc/hosts && exec "$@"'
        separate = ("unshare", "--mount", "--propagation=private")
        self.python = [
            *kubelet.outside.command,
            *separate,
            "sh",
            "-c",
            resolve,
            "-",
            sys.executable,
        ]
        coordctl = [*self.python, "-m", "coordinator_client.cli", "--timeout", "60"]
        for name, command in (("kubectl", kubernetes.command()), ("coordctl", coordctl)):
            first = EXEC if name == "kubectl" else ""
            (programs / name).write_text(f'#!/bin/sh\n{first}exec {shlex.join(command)} "$@"\n')
            (programs / name).chmod(0o755)
        path = (str(programs), str(Path(sys.executable).parent), os.environ["PATH"])
        self.options = {
            "cwd": folder,
            "env": os.environ
            | {"PATH": os.pathsep.join(path), "COORDINATOR_CONTEXTS": str(folder / "contexts")},
        }

    def run(self, script):
        return output([*BASH, script], **self.options)

    def wait(self, script):
        def works():
            return run([*BASH, script], **self.options).returncode == 0

        wait_until(works, WAIT_S, lambda: self.run(script))

    def members(self):
        return json.loads(self.run("coordctl member list -o json"))["members"]


def test_no_block_for_kubernetes_is_left_out():
    assert {block.page for block in BLOCKS if "kubernetes" in block.words} == {PAGE}


def test_the_manifests_pass_a_dry_run_at_the_level_restricted(kubernetes):
    kubernetes.kubectl("create", "namespace", "strict")
    levels = (f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
    kubernetes.kubectl("label", "namespace", "strict", *levels)
    strict = ("--dry-run=server", "--validate=strict", "--warnings-as-errors")
    apply = kubernetes.command("-n", "strict", "apply", *strict, "-f", "-")

    def applied(manifests):
        return subprocess.run(apply, input=manifests, capture_output=True, text=True)

    manifests = Path(MANIFESTS).read_text()
    # The admission controller learns of the labels a little later.
    weaker = manifests.replace("runAsNonRoot: true", "runAsNonRoot: false")
    wait_until(lambda: "PodSecurity" in applied(weaker).stderr, WAIT_S, kubernetes.logs)
    done = applied(manifests)
    assert (done.returncode, done.stderr) == (0, "") and done.stdout.count("created") == 5


def test_the_life_of_a_cluster(kubernetes, kubelet, tmp_path):
    blocks = (block.text for block in read_blocks(PAGE))
    install, connect, zones, restart, renew, replace, fetch, restore, compare, salvage = blocks
    operator = Operator(kubernetes, kubelet, tmp_path)
    operator.run(zones)
    operator.run(install)
    assert "ScheduleAnyway" not in kubernetes.kubectl("-n", NAMESPACE, "get", "pods", "-o", "yaml")
    operator.wait(connect)
    assert all(kubelet.probe(uid, "livenessProbe") for uid in list(kubelet.running))
    node = "--cert certs/node-coordinator-0.pem --key certs/node-coordinator-0.key"
    assert "authentication is on" in operator.run(f"! coordctl {node} put /a 1 2>&1")
    secret = kubernetes.kubectl("-n", NAMESPACE, "describe", "secrets")
    assert "ca.pem" in secret and "ca.key" not in secret and "root" not in secret

    with ExitStack() as stack:
        writer = stack.enter_context(
            subprocess.Popen(
                [*operator.python, "-c", WRITER],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                **operator.options,
            )
        )
        stack.callback(writer.kill)
        written = writer.stdout.readline()

        operator.run(restart)
        assert kubelet.exit_codes == [0, 0, 0]

        operator.run(renew)
        for pod in PODS:
            operator.wait(f"grep 'changed certificate files are in use' {pod}.pod.log")

        before = {each["name"]: each["id"] for each in operator.members()}
        operator.run(f"kubectl -n {NAMESPACE} delete --wait=false pvc/data-{PODS[1]} pod/{PODS[1]}")
        operator.wait(f"grep 'this node must stop' {PODS[1]}.pod.log")
        operator.run(replace)

        def is_replaced():
            members = operator.members()
            assert {each["name"] for each in members if each["id"] != before[each["name"]]} == {
                PODS[1]
            }
            return [each["voter"] and each["connected"] for each in members] == [True] * 3

        wait_until(is_replaced, WAIT_S, lambda: str(operator.members()))
        writer.stdin.close()
        written += writer.stdout.read()
        assert writer.wait() == 0

    def is_healthy():
        findings = json.loads(operator.run("coordctl doctor -o json || true"))["findings"]
        print(findings)
        # A busy machine may have a slow disk.
        return not {each["check"] for each in findings} & {"addresses", "backups", "certificates"}

    wait_until(is_healthy, WAIT_S, lambda: "doctor keeps finding problems")
    found = json.loads(operator.run("coordctl get /written/ --prefix -o json"))["kvs"]
    assert {each["key"] for each in found} == set(written.split())
    budget = "kubectl -n coordinator get pdb coordinator -o jsonpath={.status.disruptionsAllowed}"
    operator.wait(f"test $({budget}) = 1")

    operator.run(f"{fetch}\ncoordinator inspect backup.snapshot")
    operator.run("coordctl snapshot save later.snapshot; mv later.snapshot backup.snapshot")
    operator.run("coordctl put /written/after-the-backup ''")
    operator.run(restore)
    found = json.loads(operator.run("coordctl get /written/ --prefix -o json"))["kvs"]
    assert {each["key"] for each in found} == set(written.split())

    operator.run("coordctl put /only-in-the-journals ''")
    plan = operator.run(compare)
    # The pods may still have backups from before the restore, which the plan leaves out.
    paths = re.findall(r"^copy +(\S+):", plan, re.M)
    operator.run(salvage.replace("copies/*/*", shlex.join(paths)))
    operator.run(restore)
    operator.run("coordctl get /only-in-the-journals")
    assert not any("Traceback" in log.read_text() for log in tmp_path.glob("*.pod.log"))
