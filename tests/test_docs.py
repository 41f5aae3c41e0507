"""Tests every code block of the documentation, as CONTRIBUTING.md describes it, and the examples."""

import ast
import contextlib
import dataclasses
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from coordinator.server.gateways import SECTIONS
from coordinator.settings.load import load
from coordinator.tools.localcluster.layout import PORTS_PER_NODE, plan_next_node
from coordinator_client import connect, errors
from tests.clients.packages import conda
from tests.cluster.harness import Cluster
from tests.support.commands import Commands
from tests.support.doc_blocks import (
    OF_EXAMPLES,
    OF_STEPS,
    RUNNABLE,
    Block,
    find_examples,
    script_of,
)
from tests.support.first_environment import create_first_environment
from tests.support.loopback import need_addresses
from tests.support.manual import section
from tests.support.manual_blocks import (
    BASH,
    BLOCKS,
    ROOT,
    assert_matches,
    of,
    pattern_of,
    run_to_end,
)
from tests.support.ports import find_base_port
from tests.support.preloaded import Python

FIRST_PAGES = (
    "README.md",
    "tutorial.md",
    "add-cache-servers.md",
    "deploy-a-service.md",
    "follow-a-primary.md",
)
"""The names of the pages that must work with only the packages that `make run` installs."""
EXAMPLES = sorted((ROOT / "examples").glob("*.py"))
SLOW_EXAMPLES = ("database_primary.py", "http_servers.py")
"""These examples wait until an instance that hangs or drains is removed."""
ONLY_IN_WHEELS = ("coordinator/bundled/",)
TIMEOUT_S = 60
BASE_PORT = 2379
OWN_PORTS = (8000, 8001)
"""The ports on which the servers of an example listen."""
OWN_PROGRAMS = Path(sys.executable).parent


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster of three nodes, which all blocks use."""
    cluster = Cluster(tmp_path_factory.mktemp("docs") / "cluster")
    try:
        with pytest.MonkeyPatch.context() as settings:
            settings.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.0/8")
            cluster.start(3)
        cluster.wait_accounts()
        yield cluster
        cluster.wait_digests_equal()
    finally:
        cluster.close()


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Python]:
    """Runs Python programs."""
    with Python(tmp_path_factory.mktemp("python"), "tests.support.whole_client") as python:
        yield python


@pytest.fixture(scope="module")
def commands(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Commands]:
    """Runs `coordctl` and `coordinator`."""
    with Commands(tmp_path_factory.mktemp("commands")) as commands:
        yield commands


@pytest.fixture(scope="module")
def first(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder with `python` and the commands, as a new user has them after `make run`."""
    return create_first_environment(tmp_path_factory.mktemp("first"))


def empty(cluster: Cluster) -> None:
    """Deletes the keys, sessions, users and roles of the previous block."""
    with connect(cluster.endpoints, timeout_s=TIMEOUT_S) as client:
        for session in client.sessions():
            # Sessions of the nodes end by themselves when there are no health checks left.
            with contextlib.suppress(errors.SessionNotFound):
                client.close_session(session.id)
        # Reset the cursor, so that the deaths of services are not recorded during the next block.
        client.put("/system/dead/cursor", "")
        client.delete(b"\0", range_end=b"\0")
        for user in client.users():
            client.delete_user(user)
        for role in client.roles():
            client.delete_role(role)


def environment(cluster: Cluster, folder: Path, programs: Sequence[Path]) -> dict[str, str]:
    """Returns the environment for a block. In PATH, the folders in `programs` replace this virtual environment."""
    system = [each for each in os.get_exec_path() if Path(each) != OWN_PROGRAMS]
    outside = {
        name: value
        for name, value in os.environ.items()
        # Settings of `make test` and pytest must not affect the make and pytest commands in a block.
        if not name.startswith(("MAKE", "MFLAGS", "PYTEST_ADDOPTS"))
    }
    return outside | {
        "COORDINATOR_ENDPOINTS": ",".join(cluster.endpoints),
        "COORDINATOR_CLUSTER_DIR": str(cluster.path),
        "COORDINATOR_TOKENS": str(folder / "tokens.json"),
        "PATH": os.pathsep.join([*map(str, programs), *system]),
        "PYTHONUNBUFFERED": "1",
        "XDG_STATE_HOME": str(folder),
        # `make run` and `make demo` get other ports, because the default ports may be in use.
        "ARGS": f"--data-dir {folder / 'made'} --base-port {find_base_port(3)}",
    }


def with_real_ports(text: str, cluster: Cluster) -> str:
    """Replaces the default addresses by the addresses of the test's nodes, including a node that joins later."""
    nodes = [*cluster.nodes, plan_next_node(cluster.path, cluster.nodes)]
    ports = {
        str(BASE_PORT + PORTS_PER_NODE * number + offset): int(node.client.split(":")[1]) + offset
        for number, node in enumerate(nodes)
        for offset in range(PORTS_PER_NODE)
    }
    for number, own in enumerate(OWN_PORTS, 1):
        ports[str(own)] = ports[str(BASE_PORT + PORTS_PER_NODE * len(nodes) - number)]
    address = r"(127\.0\.0\.1:|port=|--port |-p )(\d{4})\b"
    return re.sub(address, lambda found: f"{found[1]}{ports.get(found[2], found[2])}", text)


def on_loopback(text: str) -> str:
    """Replaces the addresses of machines by loopback addresses that only this process uses."""
    number = os.getpid() % (1 << 16)
    return text.replace("10.0.0.", f"127.{number >> 8 or 1}.{number & 255}.")


def run_example(
    example: list[Block],
    cluster: Cluster,
    python: Python | None,
    programs: Sequence[Path],
    folder: Path,
) -> None:
    """Runs an example. If `python` is not given, Python blocks run with the interpreter in `programs`."""

    def localized(text: str) -> str:
        text = with_real_ports(text, cluster)
        return on_loopback(text) if "machines" in first.words else text

    first = example[0]
    if "machines" in first.words:
        need_addresses(on_loopback("10.0.0.1"))
    variables = environment(cluster, folder, programs)
    folder = ROOT if "checkout" in first.words else folder
    command = [*BASH, localized(script_of(example))]
    if "until" in first.words:
        output = run_until(command, variables, folder, first.words["until"])
    else:
        if python and first.language == "python" and len(example) == 1:
            done = python.run(localized(first.text), cwd=folder, env=variables)
        else:
            done = run_to_end(command, variables, folder, TIMEOUT_S + 5 * len(example))
        assert done.returncode == 0, f"exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
        output = done.stdout
    expected = ""
    for block in example:
        if "background" in block.words and block.output is not None:
            assert_matches((folder / block.terminal).read_text(), localized(block.output))
        elif "background" not in block.words and "file" not in block.words:
            expected += "...\n" if block.output is None else block.output
    if expected != "...\n":
        assert_matches(output, localized(expected))


def run_until(command: list[str], variables: dict[str, str], folder: Path, until: str) -> str:
    """Runs a program that does not end by itself, and sends it SIGINT once it has printed `until`."""
    with subprocess.Popen(
        command,
        cwd=folder,
        env=variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as running:
        assert running.stdout is not None
        output = ""
        try:
            for line in running.stdout:
                output += line
                if until in line:
                    break
        finally:
            os.killpg(running.pid, signal.SIGINT)
        output += running.communicate(timeout=TIMEOUT_S)[0]
    assert until in output, output
    return output


@pytest.mark.parametrize(
    "example",
    [
        pytest.param(
            example,
            marks=[pytest.mark.full] if "slow" in example[0].words else [],
            id=str(example[0]),
        )
        for example in find_examples(BLOCKS)
        # tests/cluster/test_deployment.py, tests/kubernetes/ and tests/systemd/ run these.
        if not {"ssh", "kubernetes", "server"} & example[0].words.keys()
    ],
)
@pytest.mark.ci
def test_block_runs(
    example: list[Block], live: Cluster, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    words, fixture = example[0].words, request.getfixturevalue
    # A reader who has a web application has installed its framework.
    has_framework = re.search(r"^from (flask|fastapi) ", example[0].text, re.MULTILINE)
    if example[0].page.name in FIRST_PAGES and not has_framework:
        python, programs = None, [fixture("first")]
    else:
        python, programs = fixture("python"), [fixture("commands").folder, OWN_PROGRAMS]
    if words.get("needs") == "grpcurl":
        programs.append(conda("grpcurl=1.9.3", name="grpcurl"))
    elif "needs" in words and shutil.which(words["needs"]) is None:
        pytest.skip(f"{words['needs']} is not installed")
    if "own-cluster" not in words:
        empty(live)
        try:
            run_example(example, live, python, programs, tmp_path)
        except AssertionError as error:
            with connect(live.endpoints) as client:
                # List all keys, because keys left by another block may have caused the failure.
                error.add_note(f"all keys: {[kv.name for kv in client.range('', prefix=True).kvs]}")
            raise
        return
    cluster = Cluster(tmp_path / "cluster")
    try:
        cluster.start(3)
        if "user add" in script_of(example):
            cluster.wait_accounts()
        run_example(example, cluster, python, programs, tmp_path)
    finally:
        cluster.close()


GUIDES = ("discovery", "deploy-a-service", "locks", "queues", "app-settings", "flags")
NAMES_IN_GUIDES = (
    "payments, web, shop, visits, report, stock, backup, scheduler, migration, jobs, prices, orders, "
    "new-checkout, colour"
)
HAS_PROGRAM = re.compile(r"connect\(|coordctl lock |/merged|/ofrep/")


@pytest.fixture(scope="module")
def with_users(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, str, str]]:
    """A cluster with authentication, the token of root, and that of a user who has `--run` for the guides' names."""
    cluster = Cluster(tmp_path_factory.mktemp("users") / "cluster")
    with contextlib.closing(cluster):
        cluster.start(3)
        cluster.wait_accounts()
        file = f"roles: {{r: {{run: [{NAMES_IN_GUIDES}]}}}}\nusers: {{root: root, program: r}}"
        apply = ["--endpoints", ",".join(cluster.endpoints), "access", "apply", "-"]
        subprocess.run([OWN_PROGRAMS / "coordctl", *apply], input=file, text=True, check=True)
        with connect(cluster.endpoints, timeout_s=TIMEOUT_S) as client:
            root, program = (client.create_api_token(each).secret for each in ("root", "program"))
            client.enable_auth()
        yield cluster, root, program


def with_owner(block: Block) -> Block:
    """Lets the owner make a block's changes of settings and flags. All other calls are the program's."""
    owner = 'connect(token=__import__("os").environ["OWNER"])'
    text = re.sub(r'client(?=\.put\("/config/|\.put_flag\()', owner, block.text)
    text = re.sub(r"\bcoordctl (?=put|flag|config)", "COORDINATOR_TOKEN=$OWNER coordctl ", text)
    return dataclasses.replace(block, text=text)


@pytest.mark.parametrize(
    "example",
    [
        pytest.param(example, id=str(example[0]))
        for example in find_examples(BLOCKS)
        if example[0].page.stem in GUIDES
        and example[0].page.parent.name == "guides"
        and HAS_PROGRAM.search(script_of(example))
        and any("file" not in block.words for block in example)
        and "kubernetes" not in example[0].words
    ],
)
@pytest.mark.full
def test_the_purpose_run_is_enough_for_a_guide(
    example, with_users, commands, tmp_path, monkeypatch
) -> None:
    cluster, root, program = with_users
    with connect(cluster.endpoints, token=root, timeout_s=TIMEOUT_S) as client:
        for session in client.sessions():
            with contextlib.suppress(errors.SessionNotFound):
                client.close_session(session.id)
        client.delete(b"\0", range_end=b"\0")
        (tmp_path / ".curlrc").write_text(f'header = "Authorization: Bearer {program}"\n')
        for name, value in {"COORDINATOR_TOKEN": program, "OWNER": root}.items():
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("CURL_HOME", str(tmp_path))
        programs = [commands.folder, OWN_PROGRAMS]
        run_example(list(map(with_owner, example)), cluster, None, programs, tmp_path)


@pytest.mark.parametrize("block", of("json"), ids=str)
def test_json_is_json(block: Block) -> None:
    # A block has either one JSON document, or one per line.
    try:
        json.loads(block.text)
    except ValueError:
        for line in block.text.splitlines():
            json.loads(line)


@pytest.mark.parametrize("block", of("toml"), ids=str)
def test_toml_is_a_configuration(block: Block, tmp_path: Path) -> None:
    file = tmp_path / "coordinator.toml"
    file.write_text(block.text)
    load({}, environment={}, file=str(file), sections=SECTIONS)


@pytest.mark.parametrize("block", [block for block in BLOCKS if "from" in block.words], ids=str)
def test_an_excerpt_is_in_its_file(block: Block) -> None:
    lines = (ROOT / block.words["from"]).read_text(encoding="utf-8").splitlines(keepends=True)
    size = block.text.count("\n")
    assert block.text in (textwrap.dedent("".join(lines[n : n + size])) for n in range(len(lines)))


def test_every_block_has_a_language_that_is_tested() -> None:
    known = {*RUNNABLE, "json", "toml", "text"}
    strange = [
        str(block)
        for block in BLOCKS
        if (block.language not in known and not {"file", "from"} & block.words.keys())
        or block.words.keys() - {*OF_EXAMPLES, *OF_STEPS}
    ]
    assert not strange, "see CONTRIBUTING.md for what a block may be"


@pytest.mark.ci
def test_pages_that_the_source_names_exist() -> None:
    """`make check` verifies the links between pages."""
    missing = []
    for tree in ("benchmarks", "client", "coordinator", "examples", "proto", "scripts", "tests"):
        for path in (ROOT / tree).rglob("*"):
            if path.suffix in (".py", ".proto", ".md", ".yml", ".js"):
                named = re.findall(r"(?<![\w/])docs/[\w/-]+\.md", path.read_text(encoding="utf-8"))
                missing += [f"{path}: {name}" for name in named if not (ROOT / name).exists()]
    assert not missing


PRINTED_BY_RELEASES = {
    "clients/eureka.md": "Differences from Eureka",
    "guides/testing.md": "coordinator_node",
    "operate/kubernetes.md": "helm",
    "operate/members.md": "replace",
    "operate/monitoring.md#alerts-on-machines": "Coordinator",
    "operate/monitoring.md#alerts-on-outages": "Coordinator",
    "operate/monitoring.md#alerts-on-teams-and-clients": "Coordinator",
    "reference/flags.md": "targeting",
    "reference/keys.md": "/services/",
}
"""The places to which errors and alerts of released versions send their readers, each with a word of the answer."""


@pytest.mark.parametrize("link", PRINTED_BY_RELEASES)
def test_links_that_releases_print_lead_to_their_answer(link: str) -> None:
    page, _, anchor = link.partition("#")
    if anchor:
        text = section(page, anchor.replace("-", " ").capitalize())
    else:
        text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    assert PRINTED_BY_RELEASES[link] in text


SOURCES = [ROOT, ROOT / "coordinator", ROOT / "client", ROOT / "client/coordinator_client"]
"""The folders to which the paths in descriptions of the code are relative."""


def defines(path: Path, dotted_name: str) -> bool:
    """Returns whether a file defines a function, a class, or a method such as `Journal.append`."""
    body = ast.parse(path.read_text(encoding="utf-8")).body if path.is_file() else []
    for name in dotted_name.split("."):
        found = [node for node in body if getattr(node, "name", None) == name]
        if not found:
            return False
        body = found[0].body
    return True


def test_the_functions_on_the_map_exist() -> None:
    page = (ROOT / "docs/develop/architecture.md").read_text(encoding="utf-8")
    named = re.findall(r"`([\w/]+\.py)::([\w.]+)`", page)
    assert len(named) == page.count("::") > 0
    assert [
        f"{path}::{name}"
        for path, name in named
        if not any(defines(folder / path, name) for folder in SOURCES)
    ] == []


def test_named_modules_exist() -> None:
    """Descriptions of the code name files and packages that exist, such as `consensus/journal.py` and `tests/unit/`."""
    designs = [
        page for tree in ("coordinator", "client") for page in (ROOT / tree).rglob("DESIGN.md")
    ]
    developers = [ROOT / "coordinator/GLOSSARY.md", *(ROOT / "docs/develop").glob("*.md")]
    missing = []
    for page in [ROOT / "CONTRIBUTING.md", ROOT / "tests/README.md", *developers, *designs]:
        for name in re.findall(r"`(?!/)([\w./-]+(?:\.py|/))`", page.read_text(encoding="utf-8")):
            found = any((folder / name).exists() for folder in SOURCES)
            # A design may name the modules below its own folder without the folder.
            found = found or (page in designs and any(page.parent.rglob(name)))
            if not found and name not in ONLY_IN_WHEELS:
                missing.append(f"{page.relative_to(ROOT)}: {name}")
    assert not missing


@pytest.mark.parametrize(
    "path",
    [
        pytest.param(path, marks=[pytest.mark.full] if path.name in SLOW_EXAMPLES else [])
        for path in EXAMPLES
    ],
    ids=[path.name for path in EXAMPLES],
)
@pytest.mark.ci
def test_example_runs(path: Path, live: Cluster, first: Path, tmp_path: Path) -> None:
    """An example ends by itself, and its output matches its docstring."""
    empty(live)
    done = run_to_end(
        ["python", str(path)], environment(live, tmp_path, [first]), tmp_path, TIMEOUT_S
    )
    assert done.returncode == 0, done.stdout + done.stderr
    promised = re.search(r"It prints\n\n((?: {4}.*\n)+)", path.read_text(encoding="utf-8"))
    assert promised, "the docstring must say what it prints"
    expected = re.sub(r"^ {4}", "", promised[1], flags=re.MULTILINE)
    assert_matches(done.stdout, expected)


@pytest.mark.ci
def test_the_first_environment_has_no_tools_of_developers(first: Path) -> None:
    done = subprocess.run([first / "python", "-c", "import pytest"], capture_output=True, text=True)
    assert "No module named 'pytest'" in done.stderr


@pytest.mark.ci
def test_the_example_of_plain_grpc_uses_its_own_stubs(
    live: Cluster, first: Path, tmp_path: Path
) -> None:
    program = """
import runpy, sys
runpy.run_path(sys.argv[1])["generate_stubs"](".")
import coordinator_client.pb.kv_pb2_grpc
print(hasattr(coordinator_client, "connect"), coordinator_client.pb.kv_pb2_grpc.__file__)
"""
    command = ["python", "-c", program, str(ROOT / "examples/plain_grpc.py")]
    done = run_to_end(command, environment(live, tmp_path, [first]), tmp_path, TIMEOUT_S)
    assert done.stdout.startswith(f"False {tmp_path}"), done.stdout + done.stderr


def test_patterns_of_expected_output() -> None:
    for output, expected, fine in [
        ("a\n", "a\n", True),
        ("a\nb\n", "a\n", False),
        ("a 1 z\n", "a ... z\n", True),
        ("a\nb\nc\n", "a\n...\nc\n", True),
        ("a\nc\n", "a\n...\nc\n", True),
        ("a\nd\n", "a\n...\nc\n", False),
        ("NAME      X\n", "NAME  X\n", True),
    ]:
        assert bool(re.fullmatch(pattern_of(expected), output)) == fine, (output, expected)
