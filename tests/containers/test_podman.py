"""Builds the image with the manual's command, and runs it in Podman with the settings of the pods."""

import os
import re
import shlex
import shutil

import pytest

from scripts.environment import ROOT
from tests.clients.packages import need
from tests.containers.chart import manifest
from tests.containers.podman import started
from tests.support.doc_blocks import read_blocks

pytestmark = [pytest.mark.full, pytest.mark.timeout(1200)]

PAGE = ROOT / "docs/operate/containers.md"
KEY = "/config/web/default.yaml"


@pytest.fixture(scope="module")
def engine():
    with started() as podman:
        (build,) = re.findall(r"`docker (build .+?)`", PAGE.read_text())
        podman.run(f"podman {build}")
        yield podman


@pytest.fixture
def podman(engine):
    yield engine
    print(logs := engine.logs())
    engine.clear()
    assert "Traceback" not in logs


def assert_confined(podman, container):
    status = podman.run(f"podman exec {container} cat /proc/1/status")
    for line in (
        "Uid:\t10001",
        "Gid:\t10001",
        f"CapBnd:\t{0:016}",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
    ):
        assert line in status
    assert "Read-only" in podman.attempt(f"podman exec {container} touch /new").stderr


def test_a_node_can_be_stopped_while_it_starts(podman):
    podman.run("""
        podman run -d --name early --network none coordinator serve --data-dir /var/lib/coordinator/data
        podman stop --time 30 early
    """)
    assert podman.inspect("early")["State"]["ExitCode"] in (0, 143)


def environment(pod, settings):
    """Returns the variables of a pod's container, given the settings in its ConfigMap."""
    variables = dict(settings)
    for each in pod["spec"]["containers"][0]["env"]:
        if reference := each.get("valueFrom", {}).get("configMapKeyRef"):
            assert reference["optional"]
        elif "valueFrom" in each:
            part, name = each["valueFrom"]["fieldRef"]["fieldPath"].split(".")
            variables[each["name"]] = pod[part][name]
        else:
            value = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], each["value"])
            variables[each["name"]] = value
    return variables


def give(path, group, mode):
    os.chown(path, 0, group)
    path.chmod(mode)


class Pod:
    """A container with what the StatefulSet asks of a kubelet. `podman kube play` knows no StatefulSets."""

    def __init__(self, podman, name, folder):
        self._podman, self.name, self._folder = podman, name, folder
        self._spec = manifest("StatefulSet")["spec"]["template"]["spec"]
        (self._container,) = self._spec["containers"]
        self.host = f"{name}.coordinator-nodes.coordinator.svc"

    def _volume(self, mount):
        source = self._folder / self.name / mount["name"]
        group = self._spec["securityContext"]["fsGroup"]
        source.mkdir(parents=True, exist_ok=True)
        give(source, group, 0o2775)
        (secret,) = self._spec["volumes"]
        if mount["name"] == secret["name"]:
            for file in (self._folder / "certs/ca.pem", *self._folder.glob("certs/node-*")):
                give(shutil.copy(file, source / file.name), group, secret["secret"]["defaultMode"])
        return f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"

    def start(self):
        container = self._container
        security = self._spec["securityContext"] | container["securityContext"]
        pod = {"metadata": {"name": self.name, "namespace": "coordinator"}, "spec": self._spec}
        variables = environment(pod, manifest("ConfigMap")["data"])
        options = [
            *(f"--name={self.name}", "--network=pods", f"--network-alias={self.host}"),
            f"--user={security['runAsUser']}:{security['runAsGroup']}",
            *(f"--read-only={security['readOnlyRootFilesystem']}", "--read-only-tmpfs=false"),
            f"--security-opt=no-new-privileges={not security['allowPrivilegeEscalation']}",
            f"--memory={container['resources']['limits']['memory']}B",
            *(f"--cap-drop={each}" for each in security["capabilities"]["drop"]),
            *(f"--env={name}={value}" for name, value in variables.items()),
            *map(self._volume, container["volumeMounts"]),
        ]
        command = ["podman", "run", "-d", "--replace", *options, "coordinator", *container["args"]]
        self._podman.run(shlex.join(command))
        self._podman.wait(self.probe("startupProbe"))

    def probe(self, kind):
        """Returns the command that sends a probe from outside the container."""
        probe = self._container[kind]
        ports = {each["name"]: each["containerPort"] for each in self._container["ports"]}
        networks = self._podman.inspect(self.name)["NetworkSettings"]["Networks"]
        address = f"{networks['pods']['IPAddress']}:{ports[probe['httpGet']['port']]}"
        return f"curl -fsS -m {probe.get('timeoutSeconds', 1)} http://{address}{probe['httpGet']['path']}"

    def stop(self):
        """Sends the image's stop signal, with the grace period of Kubernetes; returns the exit code."""
        self._podman.run(f"podman stop --time 30 {self.name}")
        return self._podman.inspect(self.name)["State"]["ExitCode"]


def test_the_pods_of_the_manifest(podman, tmp_path):
    need("curl")
    blocks = read_blocks(PAGE.with_name("kubernetes.md"))
    (install,) = (block for block in blocks if "certs ca" in block.text)
    podman.run(install.text.partition("kubectl")[0], tmp_path)
    podman.run("chown -R 10001 certs; podman network create --internal pods", tmp_path)
    first, *others = pods = [Pod(podman, f"coordinator-{n}", tmp_path) for n in range(3)]
    coordctl = (
        f"podman run --rm -i --network pods -v {tmp_path}/certs:/certs:ro -w /certs --entrypoint coordctl coordinator "
        f"--endpoints {first.host}:2379 --cacert ca.pem --cert user-root.pem --key user-root.key --timeout 60"
    )

    first.start()
    podman.wait(first.probe("livenessProbe"))
    assert "error: 503" in podman.attempt(first.probe("readinessProbe")).stderr
    for pod in others:
        pod.start()
    for pod in pods:
        podman.wait(pod.probe("readinessProbe"))
    assert_confined(podman, first.name)
    podman.run(f"{coordctl} put {KEY} 'color: blue'")
    # A worker process checks schemas.
    podman.run(f"echo {{}} | {coordctl} config schema web -")

    for pod in pods:
        podman.wait(f"ls {tmp_path}/{pod.name}/backups/*.snapshot")
        assert pod.stop() == 0
        assert "Traceback" not in podman.logs()
        pod.start()
        podman.wait(pod.probe("readinessProbe"))
    assert podman.run(f"{coordctl} get {KEY}") == "color: blue\n"


def test_the_compose_file_with_the_commands_of_the_manual(podman, tmp_path):
    up, status, passwd, copy, renew = re.findall(
        r"^\| `docker compose (.+?)`", PAGE.read_text(), re.M
    )
    containers = {name: f"coordinator-{name}-1" for name in ("n1", "n2", "n3")}

    def compose(arguments):
        file = shlex.quote(str(ROOT / "deploy/compose.yaml"))
        return podman.run(f"podman compose -f {file} {arguments}", tmp_path)

    def start():
        compose(up)
        for container in containers.values():
            # Without systemd, Podman does not run the checks by itself.
            podman.wait(f"podman healthcheck run {container}")

    with podman.serving():
        start()
        for name, container in containers.items():
            assert_confined(podman, container)
            mounts = " ".join(each["Destination"] for each in podman.inspect(container)["Mounts"])
            keys = podman.run(f"podman exec {container} grep -rl 'PRIVATE KEY' {mounts}")
            assert keys == f"/etc/coordinator/node-{name}.key\n"
        compose(f"run --rm coordctl --timeout 60 put {KEY} 'color: blue'")
        assert "leader" in compose(status)

        compose(copy)
        assert (tmp_path / "admin/ca.key").exists()
        for port in (2379, 2389, 2399):
            get = f"coordctl --context admin/ --endpoints 127.0.0.1:{port} --timeout 60 get {KEY}"
            assert podman.run(get, tmp_path) == "color: blue\n"

        (tmp_path / "password").write_text("correct horse")
        compose(f"{passwd} --password-file - <password")
        login = "--cacert admin/ca.pem --endpoints 127.0.0.1:2379 --user 'root:correct horse'"
        assert podman.run(f"coordctl {login} --timeout 60 get {KEY}", tmp_path) == "color: blue\n"

        assert compose(renew).count("valid until") == 4
        for container in containers.values():
            podman.wait(
                f"podman logs {container} 2>&1 | grep 'changed certificate files are in use'"
            )

        compose("stop")
        assert {podman.inspect(each)["State"]["ExitCode"] for each in containers.values()} == {0}
        assert "Traceback" not in podman.logs()
        compose("down")
        start()
        assert compose(f"run --rm coordctl --timeout 60 get {KEY}") == "color: blue\n"

        compose("stop n2 n3")
        podman.wait(f"podman healthcheck run {containers['n1']} | grep unhealthy")
