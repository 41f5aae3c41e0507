"""Runs random programs against a real Eureka server and a node, and compares every response.

`PROGRAMS` sets the number of programs, and `SEED` the first seed. docs/clients/eureka.md lists the differences that
`comparable` and `outcome` ignore.
"""

import os
import random
from collections.abc import Iterator
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode
from xml.etree import ElementTree
from xml.sax.saxutils import escape

import pytest

from tests.cluster.harness import Cluster
from tests.eureka.api import JSON, START_S, Copy, Reply, ask, instances_in, poll, running
from tests.eureka.api import registration as body_of
from tests.eureka.reference import QUICK_START, server_command
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(1_800)]

PROGRAMS = int(os.environ.get("PROGRAMS") or "20")
STEPS = 60
STATUSES = ("UP", "UP", "DOWN", "STARTING", "OUT_OF_SERVICE", "UNKNOWN")
KEYS = ("zone", "management.port", "a_b", "c d", "1st", "e$")
VALUES = ("", "eu-1", "8081", '<a href="x">&\'', "é ✓", " two\nlines ", "x" * 600)
TIMES = {
    "registrationTimestamp",
    "lastRenewalTimestamp",
    "evictionTimestamp",
    "serviceUpTimestamp",
    "lastUpdatedTimestamp",
    "versions__delta",
}


class Request(NamedTuple):
    method: str
    path: str
    body: Any = None
    headers: Any = None


class Program:
    """Random requests about a few instances, whose names no other program uses."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.apps = (f"ORDERS-{seed}", f"ORDER_SERVICE_{seed}")
        self.instances = [
            (app, id)
            for app in self.apps
            for id in (f"host1:{app.lower()}:8080", f"{app}-b", f"{app}.example")
        ]

    def next(self) -> Request:
        pick = self.random.choice
        app, id = pick(self.instances)
        base = f"{pick(('/eureka', '/eureka/v2'))}/apps/{pick((app, app.lower()))}"
        path = f"{base}/{quote(id, safe=pick((':', '')))}"
        pairs = urlencode({pick(KEYS): pick(VALUES), pick(KEYS): pick(VALUES)})
        return pick(
            [
                *[self.register(base, app, id)] * 5,
                self.invalid(base, app, id),
                *[Request("PUT", f"{path}?status=UP&lastDirtyTimestamp={self.dirty()}")] * 2,
                Request("PUT", path),
                Request("DELETE", path),
                *[Request("PUT", f"{path}/status?value={pick(STATUSES)}")] * 2,
                Request("DELETE", f"{path}/status"),
                Request("DELETE", f"{path}/status?value={pick(STATUSES)}"),
                Request("PUT", f"{path}/metadata?{pairs}"),
                *[self.read(app, id) for _ in range(6)],
            ]
        )

    def dirty(self) -> int:
        return self.random.randint(1, 4)

    def read(self, app: str, id: str) -> Request:
        pick = self.random.choice
        paths = ["apps", "apps/", "apps/delta", f"apps/{app}", f"apps/{app.lower()}/{id}"]
        paths += [f"instances/{id}", f"vips/{app.lower()}", f"svips/{app}", "vips/nothing"]
        headers = {**pick((JSON, {}, {"Accept": "application/xml"}))}
        headers |= pick(({}, {"Accept-Encoding": "gzip"}))
        return Request("GET", f"/eureka/v2/{pick(paths)}", None, headers)

    def register(self, path: str, app: str, id: str) -> Request:
        pick, sample = self.random.choice, self.random.sample
        amazon = {"@class": "com.netflix.appinfo.AmazonInfo", "name": "Amazon"}
        optional = {
            "sid": pick(("na", "7")),
            "appGroupName": "shop",
            "asgName": "group-1",
            "homePageUrl": "http://localhost:8080/?a=1&b=2",
            "statusPageUrl": pick(("", None, "http://localhost:8080/info")),
            "healthCheckUrl": "http://localhost:8080/health",
            "countryId": pick((1, 49)),
            "ipAddr": pick(("10.0.0.7", "fd00::1", "0.0.0.0")),
            "port": {"$": pick((0, 80, "8081")), "@enabled": pick((True, "true", "false"))},
            "securePort": {"$": 8443, "@enabled": pick((False, "true"))},
            "overriddenstatus": pick(("UNKNOWN", "UNKNOWN", "OUT_OF_SERVICE")),
            "isCoordinatingDiscoveryServer": pick((False, "true")),
            "leaseInfo": {"renewalIntervalInSecs": 20, "durationInSecs": pick((0, 600))},
            "metadata": {key: pick(VALUES) for key in sample(KEYS, pick((0, 1, 3)))},
            "dataCenterInfo": {**amazon, "metadata": {"instance-id": id}},
            "unknownField": "x",
        }
        fields = dict(sample(sorted(optional.items()), self.random.randint(0, 8)))
        fields |= {"status": pick(STATUSES), "lastDirtyTimestamp": pick((str, int))(self.dirty())}
        # The real server's cache is only right if the virtual addresses of an instance stay the same.
        body = body_of(pick((app, app.lower())), id, secureVipAddress=app, **fields)
        if id.endswith(".example"):
            del body["instance"]["instanceId"]
            body["instance"]["hostName"] = id
        if self.random.random() < 0.3:
            content = as_xml("instance", body["instance"]).encode()
            return Request("POST", path, content, {"Content-Type": "application/xml"})
        return Request("POST", path, body)

    def invalid(self, path: str, app: str, id: str) -> Request:
        pick = self.random.choice
        fields = pick([{"hostName": ""}, {"ipAddr": ""}, {"dataCenterInfo": None}, {}])
        return Request("POST", path, body_of(app if fields else "OTHER", id, **fields))


def as_xml(name: str, value: Any) -> str:
    if value is None:
        return ""
    name = name.replace("_", "__").replace("$", "_-").replace(" ", "_.0020")
    name = name.replace("1st", "_.0031st")
    if not isinstance(value, dict):
        return f"<{name}>{text_of(value)}</{name}>"
    attributes = "".join(f' {k[1:]}="{text_of(v)}"' for k, v in value.items() if k[0] == "@")
    inner = (text_of(v) if k == "$" else as_xml(k, v) for k, v in value.items() if k[0] != "@")
    return f"<{name}{attributes}>{''.join(inner)}</{name}>"


def text_of(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else escape(str(value))


def from_xml(element: ElementTree.Element) -> Any:
    """Returns the content of an element, with the names as they are written."""
    if element.tag == "metadata":
        return {child.tag: child.text or "" for child in element}
    if not len(element) and not element.attrib:
        return element.text or ""
    found: dict[str, Any] = {"@": element.attrib, "$": (element.text or "").strip()}
    if element.tag == "applications":
        found["application"] = []
    for child in element:
        if child.tag in ("application", "instance"):
            found.setdefault(child.tag, []).append(from_xml(child))
        else:
            found[child.tag] = from_xml(child)
    return found


def comparable(value: Any, apps: tuple[str, ...]) -> Any:
    """Returns a document without times, the order of lists, and the deleted instances of earlier programs."""
    if isinstance(value, list):
        kept = [comparable(each, apps) for each in value if each.get("name", apps[0]) in apps]
        return sorted(kept, key=lambda e: e.get("name") or e.get("instanceId") or e["hostName"])
    if not isinstance(value, dict):
        return value
    found = {k: type(v) if k in TIMES else comparable(v, apps) for k, v in value.items()}
    if found.get("actionType") == "MODIFIED":
        found["actionType"] = "ADDED"
    return found


def outcome(request: Request, reply: Reply, apps: tuple[str, ...]) -> Any:
    if reply.status == 400:
        return reply.status, reply.body
    if reply.status != 200 or request.method != "GET":
        return reply.status
    kind = reply.headers["Content-Type"]
    if kind == "application/json":
        document = reply.json
    else:
        root = ElementTree.fromstring(reply.body)
        document = {root.tag: from_xml(root)}
        if root.tag == "instance" and root.findtext("status") in ("OUT_OF_SERVICE", "UNKNOWN"):
            document["instance"]["status"] = "DOWN"
    return kind, reply.headers["Content-Encoding"], comparable(document, apps)


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a real server that shows each change at once."""
    (port,) = find_free_ports(1)
    command = [*server_command(port, *QUICK_START)]
    command.append("--eureka.server.use-read-only-response-cache=false")
    with running(command, tmp_path_factory.mktemp("eureka") / "log"):
        wait_until(lambda: poll(f"127.0.0.1:{port}", "/eureka/apps"), START_S)
        yield f"127.0.0.1:{port}"


def test_random_programs(real: str, shared_cluster: Cluster) -> None:
    ours = shared_cluster.nodes[0].gateways["eureka"]
    first = int(os.environ.get("SEED") or random.randrange(10**6))
    for seed in range(first, first + PROGRAMS):
        run(Program(seed), real, ours, f"SEED={seed} PROGRAMS=1")


def run(program: Program, real: str, ours: str, repeat: str) -> None:
    requests = [program.next() for _ in range(STEPS)]
    requests += [Request("DELETE", f"/eureka/apps/{app}/{id}") for app, id in program.instances]
    everything, delta = (
        Request("GET", f"/eureka/v2/{path}", None, JSON) for path in ("apps", "apps/delta")
    )
    copy = Copy(ask(ours, *everything).json)
    for step, request in enumerate(requests):
        for each in [request] if request.method == "GET" else [request, delta]:
            theirs, mine = ask(real, *each), ask(ours, *each)
            expected, found = (outcome(each, reply, program.apps) for reply in (theirs, mine))
            assert found == expected, f"{repeat}, step {step}: {each} after {request}"
        if request.method != "GET":
            copy.apply(mine.json)
            assert copy.instances == instances_in(ask(ours, *everything).json), repeat
