"""Copies the keys and services of a live Consul, follows their changes, and compares both.

Each round reads both sides, and writes what differs. Blocking queries tell when the next one is due.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import ssl
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from coordinator.tools.migration.report import Report, StoreError, difference_of

CALL_S = 60.0
WAIT_S = 30
PAUSE_S = 0.2
"""The least time between two rounds."""
RETRY_S = 1.0
OPS_MAX = 64
SIZE_BYTES_MAX = 256 * 1024
"""Of the values in one transaction."""
MARK = "imported-from"
"""In the metadata of copied nodes. Instances on other nodes are left alone."""
AGENT_CHECK = "serfHealth"
COPIED_AGENT_CHECK = "imported-serfHealth"
"""Here an agent's own check always passes, so that of the source gets another id."""
SERVICE_FIELDS = (
    "ID",
    "Service",
    "Tags",
    "Address",
    "Port",
    "Meta",
    "Weights",
    "EnableTagOverride",
)

Keys = dict[str, tuple[int, str]]
"""Flags and value in base64, by key."""
Instances = dict[tuple[str, str], dict[str, Any]]
"""Bodies for `catalog/register`, by node and id."""


class Unreachable(StoreError):
    """No endpoint could answer."""


@dataclass(frozen=True)
class Api:
    """Consul's HTTP API at some endpoints."""

    name: str
    """For messages."""
    endpoints: Sequence[str]
    tls: ssl.SSLContext | None
    token: str

    def ask(self, method: str, path: str, body: object = None) -> tuple[Any, str]:
        """Returns the JSON of the answer, None if there is none, and its index. Raises StoreError."""
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        for endpoint in self.endpoints:
            connection = (
                http.client.HTTPConnection(endpoint, timeout=CALL_S)
                if self.tls is None
                else http.client.HTTPSConnection(endpoint, timeout=CALL_S, context=self.tls)
            )
            try:
                connection.request(method, f"/v1/{path}", data, {"X-Consul-Token": self.token})
                response = connection.getresponse()
                content, index = response.read(), response.getheader("X-Consul-Index", "")
                if response.getheader("X-Consul-Results-Filtered-By-ACLs") == "true":
                    raise StoreError(
                        f"{self.name} hides some of {path}: give a token that reads all"
                    )
                if response.status == 200 or (response.status == 404 and index):
                    return json.loads(content or b"null"), index
                why = f"status {response.status}: {content[:200].decode(errors='replace').strip()}"
                if response.status < 500 and response.status != 429:
                    raise StoreError(f"{self.name}: {method} {path}: {why}")
            except (OSError, http.client.HTTPException, ValueError) as error:
                why = str(error)
            finally:
                connection.close()
        raise Unreachable(f"{self.name}: {method} {path}: {why}")

    def keys(self, prefix: str) -> Keys:
        found, _ = self.ask("GET", f"kv/{quote(prefix)}?recurse")
        return {each["Key"]: (each["Flags"], each["Value"] or "") for each in found or ()}

    def entries(self) -> Iterator[dict[str, Any]]:
        """Yields the instances, except for Consul's servers and the proxies of its service mesh."""
        for name in self.ask("GET", "catalog/services")[0]:
            if name != "consul":
                found, _ = self.ask("GET", f"health/service/{quote(name, safe='')}")
                yield from (each for each in found if not each["Service"].get("Kind"))


def _instances(entries: Iterator[dict[str, Any]], *, copies: bool) -> Instances:
    """Returns what is copied of instances. `copies`: these are the target's."""
    found = {}
    for entry in entries:
        node, service = entry["Node"], entry["Service"]
        if copies and MARK not in (node.get("Meta") or {}):
            continue
        checks = [
            {
                "CheckID": COPIED_AGENT_CHECK
                if each["CheckID"] == AGENT_CHECK
                else each["CheckID"],
                **{name: each[name] for name in ("Name", "Status", "ServiceID")},
            }
            for each in entry["Checks"]
            if not (copies and each["CheckID"] == AGENT_CHECK)
        ]
        # Such names stand for callers here. A copy must not share its node with a program that has moved.
        name = node["Node"] + "-imported" * (not copies and node["Node"].lower().startswith("ip-"))
        found[name.lower(), service["ID"]] = {
            "Node": name,
            "Address": node["Address"],
            "NodeMeta": {**(node.get("Meta") or {}), MARK: "consul"},
            "Service": {name: service[name] for name in SERVICE_FIELDS if service.get(name)},
            "Checks": sorted(checks, key=lambda check: check["CheckID"]),
        }
    return found


class _Mirror:
    def __init__(self, source: Api, target: Api, prefix: str) -> None:
        self._source, self._target, self._prefix = source, target, prefix

    def _both_instances(self) -> tuple[Instances, Instances]:
        wanted = _instances(self._source.entries(), copies=False)
        return wanted, _instances(self._target.entries(), copies=True)

    def copy_keys(self) -> int:
        """Returns the number of keys that it changed."""
        wanted, found = self._source.keys(self._prefix), self._target.keys(self._prefix)
        ops = [{"Verb": "delete", "Key": key} for key in found.keys() - wanted.keys()]
        changed = len(ops)
        for key, (flags, value) in wanted.items():
            if found.get(key) == (flags, value):
                continue
            changed += 1
            if len(value) > SIZE_BYTES_MAX // OPS_MAX:
                self._target.ask("PUT", f"kv/{quote(key)}?flags={flags}", base64.b64decode(value))
            else:
                op: dict[str, Any] = {"Verb": "set", "Key": key, "Flags": flags, "Value": value}
                ops.append(op)
        for at in range(0, len(ops), OPS_MAX):
            self._target.ask("PUT", "txn", [{"KV": op} for op in ops[at : at + OPS_MAX]])
        return changed

    def copy_instances(self) -> int:
        """Returns the number of instances that it changed."""
        wanted, found = self._both_instances()
        changed = 0
        for node, id in found.keys() - wanted.keys():
            self._target.ask("PUT", "catalog/deregister", {"Node": node, "ServiceID": id})
            changed += 1
        for node in {node for node, _ in found} - {node for node, _ in wanted}:
            self._target.ask("PUT", "catalog/deregister", {"Node": node})
        for place, body in wanted.items():
            if (old := found.get(place)) != body:
                for check in _check_ids(old) - _check_ids(body):
                    self._target.ask(
                        "PUT", "catalog/deregister", {"Node": place[0], "CheckID": check}
                    )
                self._target.ask("PUT", "catalog/register", body)
                changed += 1
        return changed

    def follow(self, stop: threading.Event) -> int:
        """Copies changes until `stop` is set; returns their number."""
        keys, instances = threading.Event(), threading.Event()
        for path, due in (
            (f"kv/{quote(self._prefix)}?recurse&", keys),
            ("catalog/services?", instances),
            ("health/state/any?", instances),
        ):
            threading.Thread(target=self._notice, args=(path, due, stop), daemon=True).start()
        changed = 0
        while not stop.wait(PAUSE_S):
            for due, copy in ((keys, self.copy_keys), (instances, self.copy_instances)):
                if due.is_set():
                    due.clear()
                    try:
                        changed += copy()
                    except Unreachable:
                        due.set()
                        stop.wait(RETRY_S)
        return changed + self.copy_keys() + self.copy_instances()

    def _notice(self, path: str, due: threading.Event, stop: threading.Event) -> None:
        index = "0"
        while not stop.wait(PAUSE_S):
            with contextlib.suppress(StoreError):
                _, index = self._source.ask("GET", f"{path}index={index}&wait={WAIT_S}s")
            # Also after an error, which the round then reports if it lasts.
            due.set()

    def compare(self, report: Report) -> None:
        keys = self._source.keys(self._prefix), self._target.keys(self._prefix)
        for key in sorted({*keys[0], *keys[1]}):
            report.count(difference_of(key, *(each.get(key) for each in keys)))
        both = self._both_instances()
        for place in sorted({*both[0], *both[1]}):
            report.count(
                difference_of("{1}@{0}".format(*place), *(each.get(place) for each in both))
            )


def _check_ids(body: Mapping[str, Any] | None) -> set[str]:
    return {check["CheckID"] for check in body["Checks"]} if body else set()


def mirror(
    source: Api,
    target: Api,
    prefix: str,
    copied: Callable[[int], None],
    *,
    stop: threading.Event | None,
    overwrite: bool,
) -> Report:
    """Copies, follows changes until `stop` is set (None: not at all), and compares. Raises StoreError."""
    report, mirroring = Report(), _Mirror(source, target, prefix)
    try:
        if not overwrite and (count := len(target.keys(prefix))):
            raise StoreError(
                f"{target.name} has {count} keys there already; --overwrite replaces them"
            )
        report.copied = mirroring.copy_keys() + mirroring.copy_instances()
        copied(report.copied)
        if stop is not None:
            report.followed = mirroring.follow(stop)
        mirroring.compare(report)
    except (KeyError, TypeError, AttributeError):
        raise StoreError("an answer is not one of Consul's API: check --from and --to") from None
    return report
