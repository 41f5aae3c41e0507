"""Builds images without a registry, as archives that containerd imports.

The base image is that of tests/containers/base_image.py, to which the pinned dependencies are added. It is cached, so
that the steps of the Containerfile take only seconds.
"""

import hashlib
import io
import json
import platform
import shlex
import string
import tarfile
import tempfile
import tomllib
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from scripts.environment import ROOT
from tests.clients import packages
from tests.containers import base_image
from tests.containers.engine import BASE_VARIABLES, copy, instructions, output

PATH = BASE_VARIABLES["PATH"]
SEPARATE = ("unshare", "--net", "--mount", "--propagation=private")
OFFLINE = ("env", "-i", f"PATH={PATH}", "PIP_NO_INDEX=1", "PIP_FIND_LINKS=/wheels")
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def base(source: Path = ROOT) -> Path:
    """Returns a folder with a checkout's base image, both unpacked in `root` and packed in `layer.tar`."""
    files, wheels = base_image.archive(source), base_image.wheels(source)
    wanted = tomllib.loads((source / "pyproject.toml").read_text())["project"]["dependencies"]
    folder = packages.CACHE / f"{files.parent.name}-with-{wheels.name}"
    inside = [*SEPARATE, "chroot", "root", *OFFLINE]
    packages.install(
        ["mkdir", "root"],
        ["tar", "-xf", str(files), "-C", "root"],
        ["cp", "-r", str(wheels), "root/wheels"],
        [*inside, "python3", "-m", "compileall", "-q", "/usr/local/lib"],
        [*inside, "python3", "-m", "venv", "/opt/coordinator"],
        [*inside, "/opt/coordinator/bin/pip", "install", "--quiet", *wanted],
        ["chmod", "-R", "a+rX", "root/usr/local", "root/opt"],
        ["tar", "--numeric-owner", "--exclude=./wheels", "-cf", "layer.tar", "-C", "root", "."],
        into=folder,
    )
    return folder


def build(source: Path, name: str, archive: Path) -> None:
    """Builds the image from a checkout's Containerfile. All stages write to one layer on top of the base image."""
    below = base(source)
    settings: dict[str, Any] = {}
    variables = {"PATH": PATH}
    with tempfile.TemporaryDirectory(dir=archive.parent) as temporary:
        folder = Path(temporary)
        output(["mkdir", "-m", "755", "layer", "root"], cwd=folder)
        (folder / "base").symlink_to(below / "root")
        # A volatile overlay syncs no files, and needs a new work folder each time.
        options = "volatile,lowerdir=base,upperdir=layer,workdir=$(mktemp -d -p .)"
        mount = f"mount -t overlay -o {options} overlay root"
        for instruction, rest in instructions(source):
            match instruction, shlex.split(rest):
                case "FROM", ["$BASE", *_]:
                    pass
                case "COPY", ["--from=build", origin, target] if origin == target:
                    pass
                case "COPY", [*origins, target]:
                    for origin in origins:
                        copy(source / origin, folder / "layer" / target.lstrip("/"))
                case "RUN", _:
                    step = shlex.join(["chroot", "root", *OFFLINE, "sh", "-c", rest])
                    output([*SEPARATE, "sh", "-ec", f"{mount}; {step}"], cwd=folder, umask=0o022)
                case "ENV", [assignment]:
                    variable, _, value = assignment.partition("=")
                    variables[variable] = string.Template(value).substitute(variables)
                case "USER", [user]:
                    settings["User"] = user
                case (("ENTRYPOINT" | "CMD"), _):
                    settings[instruction.capitalize()] = json.loads(rest)
                case _:
                    pytest.fail(f"unknown instruction: {instruction} {rest}")
        settings["Env"] = [f"{variable}={value}" for variable, value in variables.items()]
        with tarfile.open(folder / "layer.tar", "w") as layer:
            layer.add(folder / "layer", ".", filter=partial(_if_changed, below / "root"))
        # containerd has this checkout's base image from `build_pause`, but not that of another release.
        known = int(below == base())
        _pack([below / "layer.tar", folder / "layer.tar"], settings, name, archive, known)


def fingerprint(source: Path) -> str:
    """Returns a hash of those files of a checkout that its .dockerignore admits to the image."""
    lines = (source / ".dockerignore").read_text().splitlines()
    paths = shlex.join(line.removeprefix("!") for line in lines if line.startswith("!"))
    script = f"tar --create --sort=name --mtime=@0 --exclude=__pycache__ {paths} | sha256sum"
    return output(["bash", "-o", "pipefail", "-c", script], cwd=source)


def build_pause(name: str, archive: Path) -> None:
    """Builds the image of the container that only holds a pod's namespaces. Its only layer is the base image."""
    settings = {"Entrypoint": ["/usr/bin/sleep", "infinity"], "User": "65535:65535"}
    _pack([base() / "layer.tar"], settings, name, archive)


def _if_changed(below: Path, entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out the source, and files of the base image that a `chmod` has copied without changing them."""
    if entry.isfile() and (below / entry.name).is_file():
        old = (below / entry.name).stat()
        if (old.st_mtime, old.st_mode, old.st_uid) == (entry.mtime, entry.mode, entry.uid):
            return None
    return None if entry.name == "./source" else entry


def _pack(
    layers: list[Path], settings: dict[str, Any], name: str, archive: Path, known: int = 0
) -> None:
    """Writes an OCI archive. It leaves out the first `known` layers, which containerd must have already."""

    def describe(kind: str, digest: str, size: int) -> dict[str, Any]:
        media_type = f"application/vnd.oci.image.{kind}"
        return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": size}

    def add(kind: str, document: dict[str, Any], path: str = "") -> dict[str, Any]:
        content = json.dumps(document).encode()
        digest = hashlib.sha256(content).hexdigest()
        entry = tarfile.TarInfo(path or f"blobs/sha256/{digest}")
        entry.size = len(content)
        packed.addfile(entry, io.BytesIO(content))
        return describe(f"{kind}.v1+json", digest, entry.size)

    with tarfile.open(archive, "w") as packed:
        parts = []
        for layer in layers:
            with layer.open("rb") as opened:
                digest = hashlib.file_digest(opened, "sha256").hexdigest()
            parts.append(describe("layer.v1.tar", digest, layer.stat().st_size))
            if len(parts) > known:
                packed.add(layer, f"blobs/sha256/{digest}")
        config = {
            "architecture": ARCHITECTURES[platform.machine()],
            "os": "linux",
            "config": settings,
            "rootfs": {"type": "layers", "diff_ids": [each["digest"] for each in parts]},
        }
        manifest = {"schemaVersion": 2, "config": add("config", config), "layers": parts}
        named = add("manifest", manifest) | {"annotations": {"io.containerd.image.name": name}}
        add("index", {"schemaVersion": 2, "manifests": [named]}, "index.json")
        add("layout", {"imageLayoutVersion": "1.0.0"}, "oci-layout")
