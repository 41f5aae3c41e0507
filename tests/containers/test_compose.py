"""deploy/compose.yaml, as the real Compose reads it, with the commands of docs/operate/containers.md."""

import json
import os
from contextlib import ExitStack
from functools import partial

import pytest

from scripts.environment import ROOT
from tests.cluster.harness import wait_until
from tests.cluster.machines import network
from tests.containers.engine import WAIT_S, Container, Mount, output, run, write_hosts
from tests.containers.podman import compose_program
from tests.faults import releases

pytestmark = [pytest.mark.full, pytest.mark.timeout(1200)]

NODES = ("n1", "n2", "n3")
KEY = "/config/web/default.yaml"


def services_of(file):
    command = [compose_program(), "-f", file, "--profile", "tools", "config", "--format", "json"]
    # The output is a Compose file again, in which each dollar sign is doubled.
    return json.loads(output(command, cwd=ROOT).replace("$$", "$"))["services"]


@pytest.fixture(scope="module")
def services():
    return services_of("deploy/compose.yaml")


class Project:
    """The volumes and the network of the services."""

    def __init__(self, services, image, machines, folder):
        self._services, self._image, self._folder = services, image, folder
        self._machines = dict(zip(services, machines, strict=True))
        self._hosts = folder / "hosts"
        write_hosts(self._hosts, [(each.host, name) for name, each in self._machines.items()])

    def _mount(self, volume):
        source = self._folder / "volumes" / volume["source"]
        if not source.exists():
            # Like Docker, take the owner and the mode from the image.
            source.mkdir(parents=True)
            found = self._image.path(volume["target"]).stat()
            os.chown(source, found.st_uid, found.st_gid)
            source.chmod(found.st_mode)
        source /= volume.get("volume", {}).get("subpath", "")
        return Mount(source, volume["target"], volume.get("read_only", False))

    def _command(self, name, arguments=(), program=()):
        service, image = self._services[name], self._image
        arguments = arguments or service.get("command") or image.arguments
        return image.command(
            program or [*(service.get("entrypoint") or image.entrypoint), *arguments],
            [Mount(self._hosts, "/etc/hosts", True), *map(self._mount, service["volumes"])],
            service.get("environment", {}),
            folder=service.get("working_dir", "/"),
        )

    def run(self, name, *arguments):
        return output([*self._machines[name].command, *self._command(name, arguments)])

    def execute(self, name, *program):
        return run([*self._machines[name].command, *self._command(name, program=program)])

    def healthy(self, name):
        kind, *program = self._services[name]["healthcheck"]["test"]
        assert kind == "CMD"
        return self.execute(name, *program).returncode == 0

    def up(self, stack):
        self.run("init")
        log = self._folder / "log"
        nodes = [Container(self._machines[name], self._command(name), log) for name in NODES]
        for node in nodes:
            stack.callback(node.kill)
        for name in NODES:
            wait_until(partial(self.healthy, name), WAIT_S, log.read_text)
        return nodes


def test_containers_are_confined_as_the_stand_in_assumes(services):
    for service in services.values():
        assert service["read_only"] and service["cap_drop"] == ["ALL"] and "user" not in service
        assert all(port["host_ip"] == "127.0.0.1" for port in service.get("ports", ()))
    build = services["init"]["build"]
    assert (build["context"], build["dockerfile"]) == (str(ROOT), "deploy/Containerfile")
    for name in NODES:
        after = services[name]["depends_on"]["init"]["condition"]
        assert after == "service_completed_successfully"


def test_a_cluster_starts_secure_and_keeps_its_data(services, image, tmp_path):
    with network(len(services)) as machines, ExitStack() as stack:
        project = Project(services, image, machines, tmp_path)
        assert project.run("init") == "" and not project.healthy("n1")
        nodes = project.up(stack)
        assert project.execute("n1", "id", "-u").stdout == "10001\n"
        assert "Read-only" in project.execute("n1", "touch", "/tmp/file").stderr
        keys = project.execute("n1", "find", "/etc", "/var", "-name", "*.key").stdout
        assert keys == "/etc/coordinator/node-n1.key\n"

        project.run("coordctl", "--timeout", "60", "put", KEY, "color: blue")
        assert "leader" in project.run("coordctl", "--timeout", "60", "status")
        own = ("--cert", "/etc/coordinator/node-n1.pem", "--key", "/etc/coordinator/node-n1.key")
        stranger = ("coordctl", "--cacert", "/etc/coordinator/ca.pem", "get", KEY)
        assert "certificate" in project.execute("n1", *stranger).stderr
        assert "authentication is on" in project.execute("n1", *stranger, *own).stderr
        # A worker process checks schemas.
        schema = "echo {} | coordctl --context /admin/ --timeout 60 config schema web -"
        checked = project.execute("coordctl", "sh", "-c", schema)
        assert checked.returncode == 0, checked.stderr

        backups = tmp_path / "volumes/backups"
        wait_until(lambda: len([*backups.glob("*.snapshot")]) >= 3, WAIT_S, lambda: "no backups")
        assert project.run("init", "coordinator certs renew setup").count("valid until") == 4
        assert [node.stop() for node in nodes] == [0, 0, 0]
        project.up(stack)
        assert project.run("coordctl", "--timeout", "60", "get", KEY) == "color: blue\n"
    assert "Traceback" not in (tmp_path / "log").read_text()


def test_the_volumes_of_an_earlier_file_keep_working_and_back(services, image, tmp_path):
    released = releases.read(releases.V0_8_0, "deploy/compose.yaml")
    (file := tmp_path / "compose.yaml").write_text(released or pytest.skip("there is no history"))
    earlier = services_of(file)
    with network(len(services)) as machines, ExitStack() as stack:
        authorities = set()
        for number, each in enumerate((earlier, services, earlier)):
            project = Project(each, image, machines, tmp_path)
            nodes = project.up(stack)
            if number:
                assert project.run("coordctl", "--timeout", "60", "get", "/a") == f"{number - 1}\n"
            project.run("coordctl", "--timeout", "60", "put", "/a", str(number))
            authorities.add(project.execute("n1", "cat", "/etc/coordinator/ca.pem").stdout)
            assert [node.stop() for node in nodes] == [0, 0, 0]
    (authority,) = authorities
    assert "CERTIFICATE" in authority


def test_the_copies_follow_the_originals(services, image, tmp_path):
    with network(len(services)) as machines:
        project, volumes = Project(services, image, machines, tmp_path), tmp_path / "volumes"
        project.run("init")
        for change in (
            "cd setup/n1; mkdir 'a b'; echo 1 >'a b/c d'; echo '#' >>coordinator.toml",
            "rm -r 'setup/n1/a b' setup/admin/ca.key",
            "rm -r setup/admin; mkdir setup/admin",
        ):
            project.run("init", change)
            for name in (*NODES, "admin"):
                output(["diff", "-r", volumes / "setup/setup" / name, volumes / f"setup-{name}"])
        assert project.execute("init", *services["init"]["entrypoint"], "exit 3").returncode == 3
