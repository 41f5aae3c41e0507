"""Stands in for the scheduler, the kubelet, the storage and the DNS server, for the pods of one namespace.

Each pod gets a new address. It knows only the fields that deploy/kubernetes.yaml uses, and does not restart containers.
"""

from __future__ import annotations

import base64
import os
import re
import shlex
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx

from tests.cluster.machines import Machine
from tests.containers.engine import Container, Image, Mount, output, run, write_hosts

NODE = "machine"
EXEC = """if [ "$3" = exec ]; then
    while [ "$1" != -- ]; do pod=$1; shift; done
    shift
    exec sh "$pod.exec" "$@"
fi
"""
"""Stands in for `kubectl -n NAMESPACE exec`, in the kubelet's folder: it starts a container like that of the pod."""


class Kubelet:
    """`step` does what is due."""

    def __init__(
        self, api: httpx.Client, namespace: str, image: Image, machines: list[Machine], folder: Path
    ) -> None:
        self._api, self._namespace, self._image, self._folder = api, namespace, image, folder
        self.outside, *self._unused = machines
        """A machine without a pod."""
        self.hosts = folder / "hosts"
        self.running: dict[str, tuple[Any, Container]] = {}
        self.exit_codes: list[int] = []
        self._ready: dict[str, bool] = {}
        self._secrets: dict[Path, Any] = {}
        write_hosts(self.hosts, [])
        api.post("/api/v1/nodes", json={"metadata": {"name": NODE}}).raise_for_status()

    def _url(self, path: str, group: str = "api/v1") -> str:
        return f"/{group}/namespaces/{self._namespace}/{path}"

    def _get(self, path: str, group: str = "api/v1") -> Any:
        return self._api.get(self._url(path, group)).raise_for_status().json()

    def step(self) -> None:
        for pod in self._get("pods")["items"]:
            uid, url = pod["metadata"]["uid"], self._url(f"pods/{pod['metadata']['name']}")
            if "deletionTimestamp" in pod["metadata"]:
                if uid in self.running:
                    _, container = self.running.pop(uid)
                    (self._folder / f"{pod['metadata']['name']}.exec").unlink()
                    self.exit_codes.append(container.stop())
                    output([*container.machine.command, "ip", "link", "set", "eth0", "down"])
                done = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                self._api.request("DELETE", url, json=done)
                continue
            if (mounts := self._mounts(pod)) is None:
                continue
            if uid not in self.running:
                binding = {"metadata": {"name": pod["metadata"]["name"]}, "target": {"name": NODE}}
                self._api.post(f"{url}/binding", json=binding).raise_for_status()
                self.running[uid] = pod, self._start(pod, mounts)
            if self._ready.get(uid) != (ready := self.probe(uid, "readinessProbe")):
                self._ready[uid] = ready
                self._report(pod, self.running[uid][1].machine.host, ready)
        write_hosts(self.hosts, list(self._records()))

    def close(self) -> None:
        for _, container in self.running.values():
            container.kill()

    def probe(self, uid: str, kind: str) -> bool:
        pod, container = self.running[uid]
        (spec,) = pod["spec"]["containers"]
        request = spec[kind]["httpGet"]
        (port,) = (
            each["containerPort"] for each in spec["ports"] if each["name"] == request["port"]
        )
        url = f"http://{container.machine.host}:{port}{request['path']}"
        curl = ("curl", "--fail", "--noproxy", "*", "--max-time", str(spec[kind]["timeoutSeconds"]))
        return run([*self.outside.command, *curl, url]).returncode == 0

    def _report(self, pod: Any, address: str, ready: bool) -> None:
        condition = {"type": "Ready", "status": str(ready)}
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
        # It fails if the pod was replaced meanwhile.
        self._api.patch(
            self._url(f"pods/{pod['metadata']['name']}/status"),
            json={
                "metadata": {"uid": pod["metadata"]["uid"]},
                "status": {**status, "conditions": [condition]},
            },
            headers={"Content-Type": "application/merge-patch+json"},
        )

    def _records(self) -> Iterator[tuple[str, str]]:
        """Yields the addresses that the controllers publish. A service's own name stands for its proxy."""
        for found in self._get("endpointslices", "apis/discovery.k8s.io/v1")["items"]:
            service = found["metadata"]["labels"]["kubernetes.io/service-name"]
            domain = f"{service}.{self._namespace}.svc"
            for each in found.get("endpoints") or ():
                if each["conditions"]["ready"]:
                    name = f"{each['hostname']}.{domain}" if "hostname" in each else domain
                    yield each["addresses"][0], name

    def _start(self, pod: Any, mounts: list[Mount]) -> Container:
        (spec,), security = pod["spec"]["containers"], pod["spec"]["securityContext"]
        assert spec["securityContext"]["readOnlyRootFilesystem"]
        assert not pod["spec"]["enableServiceLinks"]
        variables = {}
        for source in spec["envFrom"]:
            variables |= self._get(f"configmaps/{source['configMapRef']['name']}")["data"]
        container = partial(
            self._image.command,
            mounts=[Mount(self.hosts, "/etc/hosts", True), *mounts],
            variables=environment(pod, variables),
            user=f"{security['runAsUser']}:{security['runAsGroup']}",
        )
        command = container([*spec.get("command", self._image.entrypoint), *spec["args"]])
        *shell, script = container([])
        further = shlex.join(["exec", "unshare", "--net", *shell, script + ' "$@"', "-"])
        (self._folder / f"{pod['metadata']['name']}.exec").write_text(further + ' "$@"')
        log = self._folder / f"{pod['metadata']['name']}.pod.log"
        return Container(self._unused.pop(0), command, log)

    def _mounts(self, pod: Any) -> list[Mount] | None:
        """Prepares the volumes of a pod, and updates its secrets. None: it has to wait for a claim."""
        volumes = {each["name"]: each for each in pod["spec"]["volumes"]}
        group, mounts = pod["spec"]["securityContext"]["fsGroup"], []
        claims = {
            each["metadata"]["name"]: each["metadata"]
            for each in self._get("persistentvolumeclaims")["items"]
        }
        for mount in pod["spec"]["containers"][0]["volumeMounts"]:
            volume = volumes[mount["name"]]
            if "secret" in volume:
                source = self._secret(volume["secret"], group)
            else:
                claim = claims.get(volume["persistentVolumeClaim"]["claimName"])
                if claim is None or "deletionTimestamp" in claim:
                    return None
                source = self._folder / claim["uid"]
                (source / "lost+found").mkdir(parents=True, exist_ok=True)
                give(source, group, 0o2775)
            mounts.append(Mount(source, mount["mountPath"], mount.get("readOnly", False)))
        return mounts

    def _secret(self, volume: Any, group: int) -> Path:
        """Like the kubelet, replaces all files at once: they are links through `..data`."""
        folder = self._folder / volume["secretName"]
        files = self._get(f"secrets/{volume['secretName']}")["data"]
        if self._secrets.get(folder) != files:
            self._secrets[folder] = files
            folder.mkdir(exist_ok=True)
            version = Path(tempfile.mkdtemp(prefix="..", dir=folder))
            for name, content in files.items():
                (version / name).write_bytes(base64.b64decode(content))
                give(version / name, group, volume["defaultMode"])
                if not (folder / name).is_symlink():
                    (folder / name).symlink_to(f"..data/{name}")
            for each in (folder, version):
                give(each, group, 0o755)
            (folder / "..new").symlink_to(version.name)
            (folder / "..new").replace(folder / "..data")
        return folder


def environment(pod: Any, settings: dict[str, str]) -> dict[str, str]:
    """Returns the variables of a pod's container. `settings`: those from its ConfigMap."""
    variables = dict(settings)
    for each in pod["spec"]["containers"][0]["env"]:
        if "valueFrom" in each:
            part, name = each["valueFrom"]["fieldRef"]["fieldPath"].split(".")
            variables[each["name"]] = pod[part][name]
        else:
            value = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], each["value"])
            variables[each["name"]] = value
    return variables


def give(path: Path, group: int, mode: int) -> None:
    os.chown(path, 0, group)
    path.chmod(mode)
