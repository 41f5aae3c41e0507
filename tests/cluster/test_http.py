"""The HTTP API of real nodes."""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any

import httpx
import pytest

from scripts.environment import ROOT
from scripts.reference import MARK
from tests.cluster.harness import Cluster

API = "/api/v1"
SCHEMATHESIS = shutil.which("schemathesis", path=str(Path(sys.prefix) / "schemathesis/bin"))


def url(cluster: Cluster, i: int) -> str:
    return f"http://{cluster.nodes[i - 1].http}"


def events(lines: Iterator[str]) -> Iterator[tuple[str, Any, str]]:
    """Yields the name, the data and the id of each Server-Sent Event."""
    name = data = id = ""
    for line in lines:
        field, _, value = line.partition(": ")
        if field == "event":
            name = value
        elif field == "data":
            data = value
        elif field == "id":
            id = value
        elif not line and data:
            yield name, json.loads(data), id
            data = ""


@pytest.mark.ci
def test_a_watch_continues_on_another_node(shared_cluster: Cluster) -> None:
    one, two, three = (
        httpx.Client(base_url=url(shared_cluster, i) + API, timeout=10) for i in (1, 2, 3)
    )
    watch = {"prefix": "/watch/"}
    with one.stream("GET", "/watch", params=watch) as stream:
        found = events(stream.iter_lines())
        assert next(found)[0] == "start"
        two.put("/keys/watch/a", content=b"1").raise_for_status()
        name, change, last = next(found)
        assert name == "change" and change["changes"][0]["value"] == "1"
    two.put("/keys/watch/b", content=b"2").raise_for_status()
    with three.stream("GET", "/watch", params=watch, headers={"Last-Event-ID": last}) as stream:
        found = events(stream.iter_lines())
        next(found)
        _, change, _ = next(found)
        assert [each["key"] for each in change["changes"]] == ["/watch/b"]
    for client in (one, two, three):
        client.close()


def test_all_nodes_show_the_same_cluster(shared_cluster: Cluster) -> None:
    tokens = set()
    for i in (1, 2, 3):
        with httpx.Client(base_url=url(shared_cluster, i) + API, timeout=10) as client:
            tokens.add(client.get("/me").json()["page_token"])
            with client.stream("GET", "/cluster/live") as stream:
                sample = next(
                    data for name, data, _ in events(stream.iter_lines()) if name == "sample"
                )
        assert [member["name"] for member in sample["members"]] == ["n1", "n2", "n3"]
        assert all(member["version"] and member["connected"] for member in sample["members"])
    assert len(tokens) == 1


def test_every_field_and_parameter_has_a_description(shared_cluster: Cluster) -> None:
    document = httpx.get(f"{url(shared_cluster, 1)}{API}/openapi.json").json()
    fields = {
        f"{name}.{field}": each
        for name, schema in document["components"]["schemas"].items()
        for field, each in schema["properties"].items()
    }
    parameters = {
        f"{method} {path}: {each['name']}": each
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
        for each in operation["parameters"]
    }
    missing = [
        name
        for name, each in (fields | parameters).items()
        if not any(one.get("description") for one in (each, *each.get("anyOf", ())))
    ]
    assert fields and parameters and not missing, "annotate these with Meta(description=...)"


def test_the_manual_names_only_routes_that_exist(shared_cluster: Cluster) -> None:
    description = httpx.get(f"{url(shared_cluster, 1)}{API}/openapi.json").json()
    for name in re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(description)):
        assert name in description["components"]["schemas"]
    pages = "".join(page.read_text().partition(MARK)[0] for page in (ROOT / "docs").rglob("*.md"))
    # Skip the blocks that quote source files, because those programs build their paths from parts.
    pages = re.sub(r"```\w+ from=.*?```", "", pages, flags=re.DOTALL)
    named = {path.rstrip(".,") for path in re.findall(rf"{API}/[\w./%-]+", pages)}
    for route in description["paths"]:
        # Only the names of keys have slashes.
        variable = ".+" if route == f"{API}/keys/{{name}}" else "[^/]+"
        pattern = re.compile(re.sub(r"\\\{\w+\\\}", variable, re.escape(route)))
        named -= {path for path in named if pattern.fullmatch(path)}
    assert not named - {f"{API}/keys/"}, "routes that don't exist"


def test_a_url_beyond_its_limit_is_refused_in_plain_text(shared_cluster: Cluster) -> None:
    def ask(size_bytes: int) -> httpx.Response:
        return httpx.get(url(shared_cluster, 1) + f"{API}/keys/".ljust(size_bytes, "k"))

    within, beyond = ask(8 * 1024 - len("GET  HTTP/1.1")), ask(8 * 1024 + 1)
    assert within.json()["reason"]
    assert beyond.status_code == 400
    assert beyond.headers["content-type"].startswith("text/plain")


@pytest.mark.full
@pytest.mark.timeout(900)
@pytest.mark.skipif(not SCHEMATHESIS, reason="`make test-all` installs schemathesis")
@pytest.mark.parametrize("long_urls", [False, True], ids=["short_urls", "long_urls"])
def test_no_request_makes_a_node_fail(
    shared_cluster: Cluster, tmp_path: Path, long_urls: bool
) -> None:
    """Sends requests that schemathesis generates from the OpenAPI description: valid, invalid, and sequences.

    Parameters at their bounds can make a URL too long, which is refused in plain text. So the bodies of the responses
    are compared with the description only in the run that keeps the parameters short.
    """
    checks = ["not_a_server_error", "status_code_conformance"]
    if not long_urls:
        checks += ["content_type_conformance", "response_schema_conformance"]
    assert SCHEMATHESIS
    address = url(shared_cluster, 1)
    description = httpx.get(f"{address}{API}/openapi.json").json()
    # These responses never end.
    hold = "/services/{service}/{instance}/hold"
    for endless in ("/cluster/live", "/subscribe", "/endpoints", "/endpoints/{service}", hold):
        del description["paths"][API + endless]
    for path in description["paths"].values():
        for operation in path.values():
            for parameter in operation["parameters"]:
                if parameter["name"] == "wait":
                    parameter |= {"required": True, "schema": {"const": 0}}
                # A character takes up to 12 bytes of a URL.
                if not long_urls and parameter["schema"].get("maxLength", 0) > 128:
                    parameter["schema"]["maxLength"] = 128
    # schemathesis can't generate lines of JSON, only arbitrary bytes.
    body = description["paths"][f"{API}/import"]["post"]["requestBody"]
    body["content"] = {"application/octet-stream": {}}
    file = tmp_path / "openapi.json"
    file.write_text(json.dumps(description))
    options = {
        "--url": address,
        "--checks": ",".join(checks),
        "--max-examples": "25",
        "--request-timeout": "15",
        "--warnings": "off",
    }
    ran = subprocess.run(
        [
            SCHEMATHESIS,
            "run",
            file,
            "--continue-on-failure",
            "--no-color",
            *chain(*options.items()),
        ],
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert ran.returncode == 0, ran.stdout
    for i in (1, 2, 3):
        assert "Traceback" not in shared_cluster.log(i)
