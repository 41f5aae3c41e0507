"""Checks the settings and the number of nodes, and creates missing certificates before Helm changes anything.

The Secrets and the ConfigMap that this program writes are not part of the release. Like the volumes, they therefore
outlast a rollback and an uninstallation. The program takes a `Plan` in JSON, and writes files into the current folder.
"""

import base64
import http.client
import ipaddress
import json
import os
import ssl
import subprocess
import sys
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any

from coordinator.errors import ConfigError
from coordinator.server.gateways import SECTIONS
from coordinator.settings.load import load

MANUAL = "docs/operate/kubernetes.md"
TIMEOUT_S = 30


@dataclass
class Plan:
    """A description of the cluster that the release is about to install."""

    name: str
    namespace: str
    nodes: int
    hosts: dict[str, list[str]]
    """The hosts of every pod that the cluster can ever have, by the pod's name."""
    source: str
    """The certificates come from `chart`, `existingSecret` or `certManager`."""
    secret: str
    files: dict[str, str]
    """The keys `cacert`, `cert` and `key` name the files in the Secret. POD stands for the name of a pod."""
    settings: dict[str, str]
    """The environment variables that are the same for all nodes."""
    endpoint: str
    account_folder: str

    @property
    def pods(self) -> list[str]:
        return sorted(self.hosts)[: self.nodes]


class Kubernetes:
    """Reads and writes objects in the release's namespace."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan

    def get(self, kind: str, name: str, api: str = "api/v1") -> Any:
        """Returns an object, or None if it does not exist."""
        return self._call("GET", api, f"{kind}/{name}")

    def store(self, kind: str, name: str, data: dict[str, str], *, replace: bool = False) -> None:
        metadata = {"name": name, "labels": {"app.kubernetes.io/name": self._plan.name}}
        method, path = ("PUT", f"{kind}/{name}") if replace else ("POST", kind)
        self._call(method, "api/v1", path, json.dumps({"metadata": metadata, "data": data}))

    def download(self, secret: str) -> bool:
        """Writes the files of a Secret into the current folder, and returns whether the Secret exists."""
        if (found := self.get("secrets", secret)) is None:
            return False
        for name, content in found.get("data", {}).items():
            Path(name).write_bytes(base64.b64decode(content))
        return True

    def upload(self, secret: str, *patterns: str) -> None:
        """Creates a Secret from files of the current folder. An existing Secret is never replaced."""
        files = [file for pattern in patterns for file in Path().glob(pattern)]
        data = {file.name: base64.b64encode(file.read_bytes()).decode() for file in files}
        self.store("secrets", secret, data)
        print(f"Created the Secret {secret}.")

    def _call(self, method: str, api: str, path: str, body: str | None = None) -> Any:
        account = Path(self._plan.account_folder)
        # Since Python 3.13, the default context refuses the CA certificates of many older Kubernetes clusters.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(account / "ca.crt")
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
        server = http.client.HTTPSConnection(host, int(port), timeout=TIMEOUT_S, context=context)
        token = (account / "token").read_text().strip()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        try:
            server.request(
                method, f"/{api}/namespaces/{self._plan.namespace}/{path}", body, headers
            )
            reply = server.getresponse()
            text = reply.read().decode()
        except OSError as error:
            sys.exit(f"The API server of Kubernetes can't be reached: {error}")
        finally:
            server.close()
        if method == "GET" and reply.status == HTTPStatus.NOT_FOUND:
            return None
        if reply.status not in (HTTPStatus.OK, HTTPStatus.CREATED):
            sys.exit(f"Kubernetes refused {method} {path}: {text}")
        return json.loads(text)


def check_settings(plan: Plan) -> None:
    """Exits if a node would refuse the settings. During an update, every pod that restarts gets them."""
    own = {"name": plan.pods[0], "cluster": ",".join(f"{pod}={pod}:2380" for pod in plan.pods)}
    for role in ("cert", "key"):
        own[f"tls_{role}_file"] = own[f"peer_tls_{role}_file"] = plan.files[role]
    try:
        load(own, plan.settings, sections=SECTIONS)
    except ConfigError as error:
        sys.exit(f"The nodes would refuse their settings: {error}. No pod was changed.")


def certs(*arguments: str) -> str:
    return subprocess.check_output(["coordinator", "certs", *arguments], text=True)


def create_certificates(plan: Plan, kubernetes: Kubernetes) -> None:
    """Creates certificates for all possible pods, so that the cluster can grow without the CA's private key."""
    admin = f"{plan.name}-admin"
    if not kubernetes.download(admin):
        if kubernetes.get("statefulsets", plan.name, "apis/apps/v1"):
            sys.exit(
                f"There is no Secret {plan.secret}, and the running nodes would not trust a new authority. "
                "Create the Secret again from your files, or keep the earlier values of `tls`."
            )
        certs("ca", ".")
        certs("user", ".", "root")
        kubernetes.upload(admin, "ca.*", "user-root.*")
    for pod, hosts in plan.hosts.items():
        certs("node", ".", pod, *hosts)
    kubernetes.upload(plan.secret, "ca.pem", "node-*")


def check_certificates(plan: Plan) -> None:
    """Exits if a pod would lack a file, or if the values name a host that the chart's certificates don't have."""
    for pod in plan.pods:
        files = {role: name.replace("POD", pod) for role, name in plan.files.items()}
        if missing := [name for name in files.values() if not Path(name).exists()]:
            sys.exit(
                f"The Secret {plan.secret} must exist and contain {', '.join(missing)}. "
                "For a Secret of your own, tls.existingSecretLayout selects these names."
            )
        if plan.source == "chart":
            certified = certs("show", files["cert"]).split()
            if missing := [host for host in plan.hosts[pod] if canonical(host) not in certified]:
                sys.exit(
                    f"The certificate of {pod} lacks {', '.join(missing)}. "
                    f'Renew it with --add-host first: see "Renew certificates" in {MANUAL}.'
                )


def canonical(host: str) -> str:
    """Returns a host as a certificate shows it. An IPv6 address has several spellings."""
    return str(ipaddress.ip_address(host)) if ":" in host else host


def check_members(plan: Plan, before: str) -> None:
    """Exits unless the planned pods are exactly the pods that are members of the running cluster."""
    options = [f"--{role}={name.replace('POD', plan.pods[0])}" for role, name in plan.files.items()]
    command = ["coordctl", f"--endpoints={plan.endpoint}", *options, "member", "list", "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        reason = f"it can't be asked for its members ({done.stderr.strip()})"
    else:
        members = sorted(each["name"] for each in json.loads(done.stdout)["members"])
        if [name for name in members if name in plan.hosts] == plan.pods:
            return
        reason = f"its members are {', '.join(members)}"
    sys.exit(
        f"replicaCount={plan.nodes} is refused: the volumes belong to a cluster of {before} nodes, and {reason}. "
        f'No pod was changed. See "Grow or shrink" in {MANUAL}.'
    )


def record_nodes(plan: Plan, kubernetes: Kubernetes) -> None:
    """Stores the number of nodes. Only a change needs a running cluster, so an upgrade can repair a broken one."""
    name = f"{plan.name}-members"
    record = kubernetes.get("configmaps", name)
    before = (record or {}).get("data", {}).get("nodes", "an unknown number of")
    data = {"nodes": str(plan.nodes)}
    if any(kubernetes.get("persistentvolumeclaims", f"data-{pod}") for pod in plan.hosts):
        if before == data["nodes"]:
            return
        check_members(plan, before)
        # New pods must join this cluster instead of founding another one.
        data["rejoin"] = "true"
    kubernetes.store("configmaps", name, data, replace=record is not None)


def main() -> None:
    """Runs the program."""
    os.umask(0o077)
    plan = Plan(**json.loads(sys.argv[1]))
    check_settings(plan)
    kubernetes = Kubernetes(plan)
    exists = kubernetes.download(plan.secret)
    if plan.source == "chart" and not exists:
        create_certificates(plan, kubernetes)
    elif plan.source != "certManager":
        check_certificates(plan)
    record_nodes(plan, kubernetes)


if __name__ == "__main__":
    main()
