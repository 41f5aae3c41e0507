"""Published client libraries and programs, installed once into .etcd-clients/ of the repository."""

import fcntl
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

CACHE = Path(__file__).resolve().parents[2] / ".etcd-clients"
PINS = CACHE.parent / "tests" / "pins"
INSTALL_S = 900
GO_CLIENT_VERSION = "v3.7.5"


def install(*commands: list[str], into: Path) -> None:
    """Installs packages into a folder, unless that was done before. Skips the test if they are not available."""
    CACHE.mkdir(exist_ok=True)
    with into.with_suffix(".lock").open("w") as lock:
        # Tests in several files may need the same package at the same time.
        fcntl.flock(lock, fcntl.LOCK_EX)
        done = into / "installed"
        if done.exists():
            return
        shutil.rmtree(into, ignore_errors=True)
        into.mkdir()
        for command in commands:
            ran = subprocess.run(
                command, cwd=into, capture_output=True, text=True, timeout=INSTALL_S
            )
            if ran.returncode:
                pytest.skip(f"{command[0]} can't install it: {(ran.stderr or ran.stdout)[-300:]}")
        done.touch()


def pinned(name: str) -> list[str]:
    """Returns the arguments for pip or npm that `make pins` has written."""
    lines = (PINS / f"{name}.txt").read_text().splitlines()
    return [line for line in lines if not line.startswith("#")]


def need(program: str) -> None:
    """Skips the test if a program is not installed."""
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed")


def python_with(package: str) -> str:
    """Installs a PyPI package into a virtual environment, and returns the path of its Python interpreter.

    A package that is named without a version must be listed in scripts/pins.py.
    """
    wanted = [package] if "==" in package else pinned(f"separate/{package}")
    folder = CACHE / package
    python = str(folder / "venv" / "bin" / "python")
    install(
        [sys.executable, "-m", "venv", "venv"],
        [python, "-m", "pip", "install", "--quiet", "--no-input", *wanted],
        into=folder,
    )
    return python


def npm(*packages: str, name: str) -> Path:
    """Installs npm packages, and returns their folder. A program must be in that folder to import them."""
    need("npm")
    folder = CACHE / name
    install(["npm", "install", "--no-audit", "--no-fund", *pinned("npm"), *packages], into=folder)
    return folder


def crate(name: str, version: str) -> Path:
    """Returns the folder with the source of a package of crates.io."""
    need("cargo")
    folder = CACHE / name
    install(
        ["cargo", "init", "--quiet", "--name", "program", "."],
        ["cargo", "add", "--quiet", "--no-default-features", f"{name}@={version}"],
        ["cargo", "vendor", "--quiet"],
        into=folder,
    )
    return folder / "vendor" / name


def go(
    source: Path, name: str = "go", module: str = f"go.etcd.io/etcd/client/v3@{GO_CLIENT_VERSION}"
) -> str:
    """Builds a Go program, and returns its path.

    `module` lists the modules that the program uses, separated by spaces. `name` names the folder for the build.
    """
    need("go")
    folder = CACHE / name
    install(["go", "mod", "init", "program"], ["go", "get", *module.split()], into=folder)
    program = folder / source.stem
    shutil.copy(source, folder)
    _build("go", "build", "-o", program.name, source.name, folder=folder)
    return str(program)


def maven(pom: Path, name: str) -> Path:
    """Installs the packages in a pom.xml; returns the folder whose `lib` contains them."""
    need("mvn")
    folder = CACHE / name
    install(
        ["cp", str(pom), "."],
        ["mvn", "--quiet", "--batch-mode", "dependency:copy-dependencies", "-DoutputDirectory=lib"],
        into=folder,
    )
    return folder


def java(source: Path, name: str = "java") -> list[str]:
    """Builds a program with the packages in the pom.xml next to it; returns the command that runs it.

    `name` names the folder into which the packages are installed.
    """
    need("javac")
    folder = maven(source.with_name("pom.xml"), name)
    _build("javac", "-cp", "lib/*", "-d", "classes", str(source), folder=folder)
    package = re.search(r"^package (.+);$", source.read_text(), re.MULTILINE)
    main = f"{package[1]}.{source.stem}" if package else source.stem
    return ["java", "-cp", f"{folder}/lib/*:{folder}/classes", main]


def _build(*command: str, folder: Path) -> None:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=INSTALL_S)
    assert done.returncode == 0, done.stderr


def conda(*packages: str, name: str) -> Path:
    """Installs programs of conda-forge. Returns the folder that contains them."""
    need("micromamba")
    folder = CACHE / name
    create = ["micromamba", "create", "--yes", "--quiet", "--channel", "conda-forge"]
    install([*create, "--prefix", str(folder / "programs"), *packages], into=folder)
    return folder / "programs" / "bin"


def promtool() -> str:
    """Returns the path of Prometheus's tool. Debian's package is only unpacked, as installing it starts a server."""
    if found := shutil.which("promtool"):
        return found
    need("apt-get")
    folder = CACHE / "promtool"
    download = "apt-get download promtool || apt-get download prometheus"
    install(["sh", "-c", download], ["sh", "-c", "dpkg-deb --extract *.deb ."], into=folder)
    return str(folder / "usr" / "bin" / "promtool")
