"""Reads and writes objects of Kubernetes, with the rights of the pod's service account."""

import base64
import http.client
import json
import os
import ssl
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any

from coordinator.errors import ConfigError

TIMEOUT_S = 30
Files = dict[str, bytes]


@dataclass
class Kubernetes:
    """The objects of one namespace. All methods raise ConfigError if Kubernetes fails or refuses."""

    account_folder: str
    namespace: str
    label: str
    """New objects get this as their label `app.kubernetes.io/name`."""

    def get(self, kind: str, name: str) -> Any:
        """Returns an object, or None if it does not exist."""
        api = "apis/apps/v1" if kind in ("statefulsets", "deployments") else "api/v1"
        return self._call("GET", api, f"{kind}/{name}")

    def store(self, kind: str, name: str, data: dict[str, str]) -> None:
        """Creates an object, or replaces its data."""
        if (found := self.get(kind, name)) is None:
            metadata = {"name": name, "labels": {"app.kubernetes.io/name": self.label}}
            self._call("POST", "api/v1", kind, json.dumps({"metadata": metadata, "data": data}))
        elif found.get("data") != data:
            self._call("PUT", "api/v1", f"{kind}/{name}", json.dumps(found | {"data": data}))
        else:
            return
        print(f"Wrote {kind}/{name} in the namespace {self.namespace}.")

    def download(self, secret: str) -> Files:
        """Returns the files of a Secret. A missing Secret has none."""
        data = (self.get("secrets", secret) or {}).get("data", {})
        return {name: base64.b64decode(content) for name, content in data.items()}

    def upload(self, secret: str, files: Files) -> None:
        data = {name: base64.b64encode(content).decode() for name, content in files.items()}
        self.store("secrets", secret, data)

    def _call(self, method: str, api: str, path: str, body: str | None = None) -> Any:
        account = Path(self.account_folder)
        # Since Python 3.13, the default context refuses the CA certificates of many older Kubernetes clusters.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(account / "ca.crt")
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
        server = http.client.HTTPSConnection(host, int(port), timeout=TIMEOUT_S, context=context)
        token = (account / "token").read_text().strip()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        try:
            server.request(method, f"/{api}/namespaces/{self.namespace}/{path}", body, headers)
            reply = server.getresponse()
            text = reply.read().decode()
        except OSError as error:
            raise ConfigError(f"The API server of Kubernetes can't be reached: {error}") from None
        finally:
            server.close()
        if method == "GET" and reply.status == HTTPStatus.NOT_FOUND:
            return None
        if reply.status not in (HTTPStatus.OK, HTTPStatus.CREATED):
            raise ConfigError(f"Kubernetes refused {method} {path}: {text}")
        return json.loads(text)
