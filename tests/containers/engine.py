"""Stands in for a container engine: builds deploy/Containerfile, and runs the result on simulated machines.

The base image consists of this machine's /usr, with this Python in /usr/local. Only the instructions that the
Containerfile uses are supported. Containers get their own mounts and processes, a read-only root, and no capabilities.
"""

import hashlib
import json
import os
import shlex
import shutil
import signal
import string
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from coordctl.processes import die_with_parent
from scripts.environment import ROOT
from tests.clients import packages
from tests.cluster.machines import Machine

WAIT_S = 300
SEPARATE = ("unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child")
BASE_VARIABLES = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LD_LIBRARY_PATH": "/usr/local/lib",
}


@dataclass(frozen=True)
class Mount:
    source: Path
    target: str
    read_only: bool = False


@dataclass
class Image:
    """An image, or a stage of its build."""

    root: Path
    variables: dict[str, str] = field(default_factory=BASE_VARIABLES.copy)
    user: str = "0:0"
    entrypoint: list[str] = field(default_factory=list)
    arguments: list[str] = field(default_factory=list)

    def path(self, inside: str) -> Path:
        return self.root / inside.lstrip("/")

    def command(
        self,
        arguments: Sequence[str],
        mounts: Sequence[Mount],
        variables: Mapping[str, str],
        *,
        user: str = "",
        folder: str = "/",
        building: bool = False,
    ) -> list[str]:
        """Returns the command that runs a program as the first process of a container."""
        base = (Mount(Path("/usr"), "/usr", True), Mount(Path(sys.base_prefix), "/usr/local", True))
        devices = [Mount(each, str(each)) for each in map(Path, ("/dev/null", "/dev/urandom"))]
        steps = [["mount", "-o", "bind" if building else "bind,ro", self.root, self.root]]
        for mount in (*base, *devices, *mounts):
            target = self.path(mount.target)
            if mount.source.is_dir():
                target.mkdir(parents=True, exist_ok=True)
            else:
                target.touch()
            steps.append(["mount", "-o", "bind" + ",ro" * mount.read_only, mount.source, target])
        uid, gid = (user or self.user).split(":")
        drop = ("--clear-groups", "--no-new-privs", "--bounding-set=-all", "--pdeathsig=KILL")
        steps += [
            ["mount", "-t", "proc", "proc", self.path("/proc")],
            [
                *("exec", "chroot", self.root),
                *(() if building else ("setpriv", f"--reuid={uid}", f"--regid={gid}", *drop)),
                *("env", "-i", "-C", folder),
                *(f"{name}={value}" for name, value in {**self.variables, **variables}.items()),
                *arguments,
            ],
        ]
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        return [sys.executable, die_with_parent.__file__, *SEPARATE, "sh", "-ec", script]


class Container:
    """A program that runs in the background."""

    def __init__(self, machine: Machine, command: list[str], log: Path) -> None:
        self.machine = machine
        with log.open("ab") as output:
            self.process = subprocess.Popen(
                [*machine.command, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )

    def stop(self) -> int:
        """Sends SIGTERM to the container's first process, as engines do; returns its exit code."""
        if (pid := self.process.pid) and self.process.poll() is None:
            for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
                os.kill(int(child), signal.SIGTERM)
        return self.process.wait(WAIT_S)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def run(command: Sequence[str], **options: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WAIT_S, **options
    )


def output(command: Sequence[str], **options: object) -> str:
    """Runs a command that must succeed."""
    done = run(command, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def build(folder: Path) -> Image:
    """Builds the image from the Containerfile. No network is used, as pip finds the packages in a folder."""
    for program in ("unshare", "setpriv", "chroot"):
        packages.need(program)
    if (tried := run([*SEPARATE, "--net", "--mount-proc", "true"])).returncode:
        pytest.skip(f"can't create namespaces: {tried.stderr}")
    wheels = Mount(pinned_wheels(), "/wheels", True)
    pip = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": wheels.target}
    stages: dict[str, Image] = {}
    for instruction, rest in instructions(ROOT):
        match instruction, rest.split():
            case "FROM", ["$BASE", *named]:
                name = named[-1] if named else "image"
                image = stages[name] = _base(folder / name)
            case "COPY", [stage, source, target] if stage.startswith("--from="):
                copy(stages[stage.removeprefix("--from=")].path(source), image.path(target))
            case "COPY", [*sources, target]:
                for source in sources:
                    copy(ROOT / source, image.path(target))
            case "RUN", _:
                command = image.command(["sh", "-c", rest], [wheels], pip, building=True)
                output(["unshare", "--net", *command], umask=0o022)
            case "ENV", [assignment]:
                name, _, value = assignment.partition("=")
                image.variables[name] = string.Template(value).substitute(image.variables)
            case "USER", [user]:
                image.user = user
            case "ENTRYPOINT", _:
                image.entrypoint = json.loads(rest)
            case "CMD", _:
                image.arguments = json.loads(rest)
            case _:
                pytest.fail(f"unknown instruction: {instruction} {rest}")
    return image


def instructions(source: Path) -> Iterator[tuple[str, str]]:
    """Yields the instructions of a checkout's Containerfile that affect the image, each with its arguments."""
    for line in (source / "deploy/Containerfile").read_text().replace("\\\n", "").splitlines():
        instruction, _, rest = line.partition(" ")
        if instruction not in ("", "#", "ARG", "EXPOSE"):
            yield instruction, rest


def pinned_wheels(python: str = sys.executable, source: Path = ROOT) -> Path:
    """Returns a folder with the packages that a checkout's image needs, for this Python."""
    project = tomllib.loads((source / "pyproject.toml").read_text())
    pins = source / "deploy/constraints.txt"
    wanted = [*project["project"]["dependencies"], *project["build-system"]["requires"]]
    version = output([python, "-VV"])
    digest = hashlib.sha256(repr((version, wanted, pins.read_text())).encode()).hexdigest()
    folder = packages.CACHE / f"wheels-{digest[:12]}"
    wheel = [python, "-m", "pip", "wheel", "--quiet", "--constraint", str(pins)]
    packages.install([*wheel, *wanted], into=folder)
    return folder


def _base(root: Path) -> Image:
    for name in ("", "dev", "etc", "opt", "proc", "tmp", "usr", "var", "var/backups", "var/lib"):
        (root / name).mkdir()
        (root / name).chmod(0o1777 if name == "tmp" else 0o755)
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
    return Image(root)


def copy(source: Path, target: Path) -> None:
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True)
    else:
        target.mkdir(exist_ok=True)
        shutil.copy(source, target)


def write_hosts(file: Path, addresses: Sequence[tuple[str, str]]) -> None:
    """Writes the containers' hosts file. The file is mounted, so it is overwritten in place and never shrinks."""
    lines = "".join(f"{address} {name}\n" for address, name in addresses)
    file.touch()
    file.chmod(0o644)
    with file.open("r+") as opened:
        opened.write(f"127.0.0.1 localhost\n{lines}".ljust(2_000, "\n"))
