"""Checks the files of deploy/ by reading them, without running a container."""

import json
import re
import subprocess
import sys
import tomllib

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from coordinator.server.gateways import SECTIONS
from coordinator.settings.load import load
from scripts.environment import ROOT
from tests.containers.chart import MANIFESTS, manifest
from tests.support.doc_blocks import read_blocks


def pins():
    lines = (ROOT / "deploy/constraints.txt").read_text().splitlines()
    return dict(line.split("==") for line in lines if not line.startswith("#"))


@pytest.mark.parametrize("everywhere", ["0.0.0.0", "[::]"])
def test_the_settings_are_valid_and_hold_the_format(everywhere):
    variables = manifest("ConfigMap", MANIFESTS.replace("0.0.0.0", everywhere))["data"]
    names = ("tls_cert_file", "tls_key_file", "peer_tls_cert_file", "peer_tls_key_file")
    of_pod = {"cluster": "n1=pod:2380", **dict.fromkeys(names, "file")}
    settings = load(of_pod, variables, sections=SECTIONS)
    assert settings.hold_format and settings.client_address == f"{everywhere}:2379"


@pytest.mark.parametrize(
    ("code", "other", "wait_s"),
    [(0, {"uptime_s": 99}, 5), (0, {"uptime_s": 8}, 22), (0, {}, 30), (4, {}, 5)],
)
def test_a_stopping_pod_waits_for_the_service_and_for_dns_caches(code, other, wait_s, tmp_path):
    (container,) = manifest("StatefulSet")["spec"]["template"]["spec"]["containers"]
    assert "initialDelaySeconds" not in container["readinessProbe"] | container["startupProbe"]
    status = json.dumps({"members": [{"uptime_s": 99}, other]})
    (tmp_path / "coordctl").write_text(f"#!/bin/sh\necho '{status}'; exit {code}")
    (tmp_path / "coordctl").chmod(0o700)
    program = container["lifecycle"]["preStop"]["exec"]["command"][-1].replace(
        "time.sleep", "print"
    )
    assert (
        int(subprocess.check_output([sys.executable, "-c", program], env={"PATH": tmp_path}))
        == wait_s
    )


def test_the_agents_fit_the_nodes_of_the_manual():
    text = (ROOT / "deploy/kubernetes-agent.yaml").read_text()
    manual = (ROOT / "docs/operate/kubernetes.md").read_text()
    hosts = re.search(r"certs node certs \$node (.*?)\ndone", manual, re.S)[1]
    expanded = subprocess.check_output(["bash", "-c", f"node='$node'; echo {hosts}"], text=True)
    (certified,) = re.findall(r"\$node\S+\.svc(?= )", expanded)
    space, config, agents = (
        manifest(kind, text) for kind in ("Namespace", "ConfigMap", "DaemonSet")
    )
    joined = re.findall(r'"(.+)"', re.search(r"\[(.*?)\]", config["data"]["agent.hcl"], re.S)[1])
    assert joined == [certified.replace("$node", f"coordinator-{n}") for n in range(3)]
    assert space["metadata"]["labels"] == {"pod-security.kubernetes.io/enforce": "privileged"}
    name = space["metadata"]["name"]
    assert (
        config["metadata"]["namespace"] == agents["metadata"]["namespace"] == name != "coordinator"
    )
    (container,) = agents["spec"]["template"]["spec"]["containers"]
    assert container["readinessProbe"]["httpGet"] == {"path": "/readyz", "port": 8500}


def test_the_base_and_what_the_project_requires_are_pinned():
    base = r"^ARG BASE=\S+:\d+\.\d+\.\d+-slim-\w+"
    assert re.search(base, (ROOT / "deploy/Containerfile").read_text(), re.MULTILINE)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    for line in (*project["project"]["dependencies"], *project["build-system"]["requires"]):
        required = Requirement(line)
        assert pins()[canonicalize_name(required.name)] in required.specifier


@pytest.mark.full
@pytest.mark.timeout(900)
def test_the_image_has_only_pinned_packages(image):
    found = image.path("/opt/coordinator").glob("lib/*/site-packages/*.dist-info")
    installed = {canonicalize_name(n): v for n, v in (each.stem.split("-") for each in found)}
    of_base_and_project = {"pip", "setuptools", "raft-coordinator"}
    assert {name for name, _ in installed.items() - pins().items()} <= of_base_and_project
    assert "grpcio" in installed


@pytest.mark.parametrize("path", sorted(ROOT.glob("deploy/*.yaml")), ids=lambda path: path.name)
def test_no_key_is_given_twice(path) -> None:
    """kubectl refuses duplicate keys in YAML, while PyYAML silently takes the last value."""
    nodes = list(yaml.compose_all(path.read_text()))
    while nodes:
        if isinstance(node := nodes.pop(), yaml.MappingNode):
            keys = [key.value for key, _ in node.value]
            assert len(keys) == len(set(keys)), node.start_mark
            nodes += (value for _, value in node.value)
        elif isinstance(node, yaml.SequenceNode):
            nodes += node.value


def test_blocks_that_delete_data_stop_at_the_first_error(tmp_path):
    """Each program fails in turn, in a shell without `set -e` like that of a terminal."""
    blocks = [block.text for block in read_blocks(ROOT / "docs/operate/kubernetes.md")]
    deleting = [text for text in blocks if re.search(r"delete .*pvc|\b(mv|rm) ", text)]
    assert len(deleting) >= 6
    programs = ("kubectl", "helm", "coordctl", "coordinator")
    fakes = "".join(f"{name}() {{ echo {name} >&2; }}\n" for name in (*programs, "mv"))
    for text in deleting:
        for name in set(programs) & set(re.findall(r"(?m)(?:^ *|do |\{ )(\w+) ", text)):
            script = f"{fakes}{name}() {{ echo failed >&2; return 2; }}\n{text}"
            done = subprocess.run(
                ["bash", "-c", script], cwd=tmp_path, capture_output=True, text=True, timeout=30
            )
            after = done.stderr[done.stderr.index("failed") :]
            assert done.returncode and set(after.split()) == {"failed"}, (name, text)
