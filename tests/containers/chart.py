"""Renders the Helm chart, and reads the manifests that are generated from it."""

import json
import re
import subprocess

import yaml

from scripts.environment import ROOT
from scripts.manifests import CHART, HELM, IMAGE
from tests.clients.packages import need

ON = {"enabled": True}
PLACEMENT = {
    "imagePullSecrets": [{"name": "pull"}],
    "nodeSelector": {"fast": "true"},
    "tolerations": [{"key": "dedicated", "operator": "Exists"}],
    "priorityClassName": "high",
}
EVERYTHING = {
    **PLACEMENT,
    **dict.fromkeys(("agent", "podMonitor", "prometheusRule"), ON),
    "replicaCount": 5,
    "clusterDomain": "corp.example",
    "commonLabels": {"team": "1"},
    "gateways": dict.fromkeys(("consul", "zookeeper", "eureka", "redis", "dns"), ON),
    "networkPolicy": ON | {"clients": [{"podSelector": {}}]},
    "service": {"type": "LoadBalancer", "annotations": {"internal": "true"}},
    "storage": {"data": {"storageClass": "ssd"}, "backups": {"storageClass": "-"}},
    "tls": {"certManager": ON, "extraHosts": ["192.0.2.1", "outer.example"]},
    "ingress": ON | {"hosts": ["dashboard.example"], "className": "nginx"},
    "users": {"shop": {"grants": ["--app shop"]}},
    "extraEnv": [{"name": "TZ", "value": "UTC"}],
    "extraVolumes": [{"name": "more", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
}
"""Values that turn on every part of the chart."""
MANIFESTS = (ROOT / "deploy/kubernetes.yaml").read_text()


def helm(*words, values):
    """Runs Helm with `values` as a values file. Helm parses all numbers in such a file as floats."""
    need(HELM)
    command = [HELM, *words, CHART, "--kube-version=1.26.0", "--values=-"]
    given = json.dumps({"image": {"repository": IMAGE}} | values)
    return subprocess.run(command, input=given, capture_output=True, text=True)


def by_name(text):
    """Leaves out the checksum at the end of the Job's name."""
    documents = filter(None, yaml.safe_load_all(text))
    named = {f"{each['kind']}/{each['metadata']['name']}": each for each in documents}
    return {re.sub(r"(?<=-prepare)-\w+$", "", name): each for name, each in named.items()}


def render(release="coordinator", *options, **values):
    """Returns the objects by kind and name, such as `Service/coordinator`."""
    done = helm("template", release, "--namespace=space", *options, values=values)
    assert done.returncode == 0, done.stderr
    return by_name(done.stdout)


def pod(objects, owner="StatefulSet/coordinator"):
    return objects[owner]["spec"]["template"]["spec"]


def manifest(kind, text=MANIFESTS):
    return next(each for each in yaml.safe_load_all(text) if each["kind"] == kind)
