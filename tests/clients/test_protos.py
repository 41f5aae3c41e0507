"""proto/ compiles as it is: with protoc for Go and Java, and with the loader of Node.js."""

import importlib
import json
import shutil
import subprocess
from pathlib import Path

import pytest
from google.protobuf.descriptor import FileDescriptor

from tests.clients.packages import CACHE, conda, install, maven, need, npm

pytestmark = pytest.mark.timeout(900)

PROTO = Path(__file__).resolve().parents[2] / "proto"
FILES = sorted(path.relative_to(PROTO).as_posix() for path in PROTO.rglob("*.proto"))
PUBLIC = [file for file in FILES if file.startswith("coordinator_client/")]
GO_PLUGINS = (
    "google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12",
    "google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2",
)
LOAD = """
const loader = require("@grpc/proto-loader");
const [folder, ...files] = process.argv.slice(1);
const names = (file) => Object.keys(loader.loadSync(file, { includeDirs: [folder] }));
console.log(JSON.stringify(files.map(names)));
"""


def descriptor(file: str) -> FileDescriptor:
    module = file.removesuffix(".proto").replace("/", ".") + "_pb2"
    return importlib.import_module(module).DESCRIPTOR


def run(*command: str | Path, folder: Path) -> str:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stderr
    return done.stdout


def protoc(*options: str, folder: Path) -> None:
    program = conda("libprotobuf=7.35.1", name="protoc") / "protoc"
    run(program, "--fatal_warnings", f"-I{PROTO}", *options, *PUBLIC, folder=folder)


def test_each_file_has_the_name_that_reflection_gives_it_and_options() -> None:
    assert PUBLIC
    for file in FILES:
        described = descriptor(file)
        options, last = described.GetOptions(), described.package.rpartition(".")[2]
        assert described.name == file
        assert options.go_package == f"coordinator/{last};coordinator{last}", file
        assert options.java_package == described.package and options.java_multiple_files, file
        assert options.java_outer_classname == f"{Path(file).stem.title().replace('_', '')}Proto", (
            file
        )


@pytest.mark.full
def test_node_loads_each_file() -> None:
    folder = npm("@grpc/grpc-js", "@grpc/proto-loader", name="grpc-js")
    loaded = json.loads(run("node", "-e", LOAD, PROTO, *FILES, folder=folder))
    for file, names in zip(FILES, loaded, strict=True):
        described = descriptor(file)
        parts = [*described.services_by_name.values(), *described.message_types_by_name.values()]
        assert {part.full_name for part in parts} <= set(names), file


@pytest.mark.full
def test_the_code_for_go_compiles(tmp_path: Path) -> None:
    need("go")
    tools = CACHE / "protoc-go"
    install(
        *(["env", f"GOBIN={tools}", "go", "install", plugin] for plugin in GO_PLUGINS),
        ["go", "mod", "init", "program"],
        ["go", "get", "google.golang.org/grpc@v1.86.0", "google.golang.org/protobuf@v1.36.12"],
        into=tools,
    )
    for name in ("go.mod", "go.sum"):
        shutil.copy(tools / name, tmp_path)
    plugins = [f"--plugin={plugin}" for plugin in tools.glob("protoc-gen-*")]
    protoc(*plugins, "--go_out=.", "--go-grpc_out=.", folder=tmp_path)
    assert (tmp_path / "coordinator/v1/registry_grpc.pb.go").exists()
    run("go", "build", "./coordinator/v1", folder=tmp_path)


@pytest.mark.full
def test_the_code_for_java_compiles(tmp_path: Path) -> None:
    need("javac")
    library = maven(Path(__file__).parent / "programs/protobuf/pom.xml", "protobuf-java") / "lib"
    protoc("--java_out=.", folder=tmp_path)
    run("javac", "-cp", f"{library}/*", *tmp_path.rglob("*.java"), folder=tmp_path)
    assert (tmp_path / "coordinator/v1/RegisterRequest.class").exists()
