"""Compares a node with a real Spring Config Server, and runs a Spring program that is configured by a node."""

import json
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from coordinator.features.configuration.spring import WITH_ORIGINS
from coordinator.tools.localcluster.layout import Node
from coordinator_client import connect
from coordinator_common.configuration.documents import flatten, merge
from coordinator_common.configuration.placeholders import text_of
from coordinator_common.configuration.profiles import is_condition
from coordinator_common.configuration.yaml_text import read_yaml
from tests.clients.packages import java, npm
from tests.clients.spring_programs import (
    SPRING,
    ask,
    config_recipe,
    install,
    running,
    until_answered,
)
from tests.cluster.from_init import FromInit, from_init
from tests.support.ports import find_free_ports

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

DOCUMENTS = {
    "application.yaml": """
port: 1
hosts: [a, b]
empty: []
missing: ~
day: 2026-01-31
list: [{a: 1, b: [x]}, {a: 2}]
logging.level: {org: INFO, org.web: DEBUG}
numbers: [1e20, 1.5e-7, 010, 0x1F, 1:30, 1_000, 1.0, -.inf, 08, 1e3, +5]
words: [yes, Off, 'on', "1", ~, nan, y, n]
""",
    "sections.yaml": "nothing: {}",
    "orders.yaml": r"""
url: http://x:${port}/${missing-value:none}/${unknown}
port: 2
escaped: \${port}
nested: ${${name}:${url}}
name: port
part: first
---
spring.config.activate.on-profile: prod & !eu
part: second
""",
    "orders-prod.properties": """
# a comment
port=3
a.b[0]=x
c[]=1,2
 spaced : \\u00e9 v \\
    and more
d
""",
    "orders-prod.yaml": "hosts: [c]\nquoted: 'yes'\nlines: |\n  one\n  two\n",
    "application-eu.yaml": "port: 4\nhosts: [eu]\n",
}
FILE = ("web.conf", "listen ${port};\n")
OTHER_LABEL = {"orders.yaml": "port: 9\nlist: [only]\n"}

ENVIRONMENTS = [
    "/orders/default",
    "/orders/prod",
    "/orders/prod,eu",
    "/orders/eu,prod",
    "/other,orders/prod",
    "/unknown/unknown",
    "/orders/prod/main",
    "/orders/prod/next",
    "/orders/default/next",
]
MERGED = [
    f"{label}/orders-{profile}.{format}{query}"
    for label in ("", "/next")
    for profile in ("default", "prod", "eu")
    for format in ("json", "yml", "yaml", "properties")
    for query in ("", "?resolvePlaceholders=false")
]
FILES = ["/orders/prod/main/web.conf", "/orders/eu/web.conf?useDefaultLabel"]
FAILURES = ["/orders", "/orders/prod/nowhere", "/..%2Forders/prod", "/orders/prod/main/no.conf"]


@pytest.fixture(scope="module")
def reference(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a Spring Cloud Config Server with the documents in a git repository."""
    command = java(SPRING / "server" / "ConfigServer.java", "spring-server")
    folder = tmp_path_factory.mktemp("spring")
    repository = folder / "documents"
    repository.mkdir()

    def git(*arguments: str) -> None:
        identity = ("-c", "user.name=a", "-c", "user.email=a@example.com")
        subprocess.run(["git", *identity, *arguments], cwd=repository, check=True)

    def commit(documents: dict[str, str]) -> None:
        for name, text in documents.items():
            (repository / name).write_text(text, encoding="utf-8")
        git("add", "-A")
        git("commit", "--quiet", "-m", "Change documents")

    git("init", "--quiet", "-b", "main")
    commit({**DOCUMENTS, FILE[0]: FILE[1]})
    git("checkout", "--quiet", "-b", "next")
    commit(OTHER_LABEL)
    git("checkout", "--quiet", "main")
    (port,) = find_free_ports(1)
    options = (
        "--server.address=127.0.0.1",
        f"--server.port={port}",
        f"--spring.cloud.config.server.git.uri=file:{repository}",
        "--spring.cloud.config.server.git.default-label=main",
    )
    with running(command, folder, *options) as (process, log):
        until_answered(f"http://127.0.0.1:{port}/orders/default", process, log)
        yield f"http://127.0.0.1:{port}"


@pytest.fixture(scope="module")
def ours(node: Node) -> str:
    """The address of a node with the same documents."""
    with connect(node.client) as client:
        for label, documents in (("", DOCUMENTS), ("@next", {**DOCUMENTS, **OTHER_LABEL})):
            for name, text in documents.items():
                stem, _, format = name.partition(".")
                application, _, profile = stem.partition("-")
                client.put(f"/config/{application}/{profile or 'default'}{label}.{format}", text)
        client.put(f"/config/application/default/files/{FILE[0]}", FILE[1])
    return f"http://{node.client}/spring"


def environment(body: str) -> Any:
    """Returns a Spring environment without its property sources, and the effective values of those sources.

    The sources can't be compared directly: a node also lists empty sources, and does not list each part of a document
    separately.
    """
    found = json.loads(body)
    found.pop("version")
    sources = [
        {
            name: value["value"] if isinstance(value, dict) else value
            for name, value in source["source"].items()
            if not is_condition(name)
        }
        for source in found.pop("propertySources")
    ]
    return found, merge(sources)


def parsed(path: str, body: str) -> Any:
    """Returns a merged document."""
    if ".json" in path:
        return json.loads(body)
    if ".properties" in path:
        # The order of the lines has no meaning.
        return sorted(body.splitlines())
    # This release of Spring's server replaces placeholders after it has put texts in quotes.
    (document,) = read_yaml(body)
    return {name: text_of(value) for name, value in flatten(document).items()}  # type: ignore[arg-type]  # a mapping


@pytest.mark.parametrize("path", ENVIRONMENTS)
@pytest.mark.parametrize("accept", ["application/json", WITH_ORIGINS])
def test_environments_are_the_same(reference: str, ours: str, path: str, accept: str) -> None:
    expected, found = ask(reference + path, accept), ask(ours + path, accept)
    assert found[:2] == expected[:2] == (200, accept)
    assert environment(found[2]) == environment(expected[2])


@pytest.mark.parametrize("path", MERGED)
def test_merged_documents_are_the_same(reference: str, ours: str, path: str) -> None:
    expected, found = ask(reference + path), ask(ours + path)
    assert found[:2] == expected[:2]
    assert parsed(path, found[2]) == parsed(path, expected[2])


def test_only_an_empty_mapping_is_left_out(reference: str, ours: str) -> None:
    """The manual lists this difference."""
    path = "/sections/default"
    expected, found = (environment(ask(each + path)[2])[1] for each in (reference, ours))
    assert expected.pop("nothing") == ""
    assert found == expected


@pytest.mark.parametrize("path", [*FILES, *FAILURES])
def test_files_and_failures_are_the_same(reference: str, ours: str, path: str) -> None:
    assert ask(ours + path) == ask(reference + path)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[FromInit]:
    with from_init(tmp_path) as cluster:
        yield cluster


def test_a_program_fails_over_and_drops_what_was_deleted(cluster: FromInit) -> None:
    command = java(SPRING / "program" / "Program.java", "spring-program")
    (port,) = find_free_ports(1)
    folder = install(cluster, "orders", config_recipe(cluster, "orders"))
    options = (
        "--server.address=127.0.0.1",
        f"--server.port={port}",
        "--spring.profiles.active=prod",
        "--spring.cloud.config.label=next,main",
        "--management.endpoints.web.exposure.include=refresh",
    )
    base = "spring.profiles.include: db\ngreeting: base"
    part = "\n---\nspring.config.activate.on-profile: prod\ngreeting: part"
    url = f"http://127.0.0.1:{port}"

    def refreshed() -> str:
        request = urllib.request.Request(
            f"{url}/actuator/refresh", b"{}", {"Content-Type": "application/json"}
        )
        urllib.request.urlopen(request, timeout=60).close()
        return ask(f"{url}/greeting")[2]

    with cluster.connect() as client:
        client.put("/config/orders/default.yaml", base + part)
        client.put("/config/orders/prod.toml", "greeting = 'document'")
        client.put("/config/orders/prod/greeting", "single value")
        client.put("/config/orders/prod@next.json", '{"greeting": "label"}')
        client.put("/config/other/default@next.yaml", "greeting: other")
        with running(command, folder, *options) as (process, log):
            assert until_answered(f"{url}/greeting", process, log) == "label"
            client.delete("/config/orders/prod@next.json")
            assert refreshed() == "single value"
            cluster.kill(1)
            client.compact(client.delete("/config/orders/prod/greeting").revision)
            assert refreshed() == "document"
            client.delete("/config/orders/prod.toml")
            assert refreshed() == "part"
            client.put("/config/orders/default.yaml", base)
            assert refreshed() == "base"


def test_cloud_config_client(ours: str, tmp_path: Path) -> None:
    folder = npm("cloud-config-client", name="cloud-config-client")
    program = folder / "program.js"
    program.write_text(
        """
const client = require("cloud-config-client");
client
  .load({ endpoint: process.argv[2], name: "orders", profiles: ["prod", "eu"] })
  .then((config) => console.log(JSON.stringify([config.get("port"), config.get("hosts[0]")])));
"""
    )
    command = ["node", str(program), ours]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert ran.returncode == 0, ran.stderr
    assert json.loads(ran.stdout) == [4, "eu"]
