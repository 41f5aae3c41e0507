"""A plain client of Eureka's API, and other helpers for the tests of that API."""

import gzip
import http.client
import json
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TIMEOUT_S = 60.0
START_S = 300.0
DEFAULT_CENTER = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"
JSON = {"Accept": "application/json"}


@dataclass(frozen=True)
class Reply:
    """A response that was read to its end, and decompressed."""

    status: int
    headers: Any
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


def ask(address: str, method: str, path: str, body: Any = None, headers: Any = None) -> Reply:
    """Sends a request. A body that is not bytes is sent as JSON."""
    headers = dict(headers or {})
    if not isinstance(body, bytes | None):
        body, headers["Content-Type"] = json.dumps(body).encode(), "application/json"
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    try:
        connection.request(method, path, body, headers)
        answer = connection.getresponse()
        content = answer.read()
    finally:
        connection.close()
    if answer.headers["Content-Encoding"] == "gzip":
        content = gzip.decompress(content)
    return Reply(answer.status, answer.headers, content)


def poll(address: str, path: str) -> Reply | None:
    """Returns the response of a server that may still be starting, if its status is 200."""
    try:
        reply = ask(address, "GET", path, headers=JSON)
    except OSError:
        return None
    return reply if reply.status == 200 else None


def registration(app: str, id: str, **fields: Any) -> dict[str, Any]:
    """Returns the body that registers an instance."""
    return {
        "instance": {
            "instanceId": id,
            "app": app,
            "hostName": "localhost",
            "ipAddr": "127.0.0.1",
            "status": "UP",
            "port": {"$": 8080, "@enabled": "true"},
            "vipAddress": app.lower(),
            "dataCenterInfo": {"@class": DEFAULT_CENTER, "name": "MyOwn"},
            **fields,
        }
    }


def instances_in(document: Any) -> dict[tuple[str, str], Any]:
    """Returns the instances in a list of applications, by application and id."""
    return {
        (application["name"], instance.get("instanceId", instance["hostName"])): instance
        for application in document["applications"]["application"]
        for instance in application["instance"]
    }


class Copy:
    """The registry as a client keeps it: fetched once, and then updated by deltas."""

    def __init__(self, everything: Any) -> None:
        self.instances = instances_in(everything)

    def apply(self, delta: Any) -> None:
        """Applies a delta. Fails if a client would have to fetch everything again."""
        for key, instance in instances_in(delta).items():
            if instance["actionType"] == "DELETED":
                self.instances.pop(key, None)
            else:
                self.instances[key] = {**instance, "actionType": "ADDED"}
        counts = Counter(instance["status"] for instance in self.instances.values())
        hash = "".join(f"{status}_{count}_" for status, count in sorted(counts.items()))
        assert hash == delta["applications"]["apps__hashcode"]


@contextmanager
def running(command: Sequence[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program with its output in a file, whose end is shown if the block fails."""
    with (
        log.open("wb") as output,
        subprocess.Popen(command, cwd=log.parent, stdout=output, stderr=output) as process,
    ):
        try:
            yield process
        except BaseException:
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-4_000:]}")
            raise
        finally:
            process.kill()
