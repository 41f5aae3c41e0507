"""A substitute for the base image that a checkout's Containerfile names, made without a registry.

It has the same release of Debian, and conda-forge's build of the same minor version of Python in /usr/local.
"""

import re
from pathlib import Path

from scripts.environment import ROOT
from tests.clients import packages
from tests.containers.engine import pinned_wheels


def name(source: Path = ROOT) -> str:
    """Returns the name of the real base image."""
    (found,) = re.findall(r"ARG BASE=(.+)", (source / "deploy/Containerfile").read_text())
    return found


def archive(source: Path = ROOT) -> Path:
    """Returns an archive with the files of the substitute."""
    for program in ("debootstrap", "micromamba"):
        packages.need(program)
    python, debian = _versions(source)
    folder = packages.CACHE / f"base-image-{python}-{debian}"
    create = ["micromamba", "create", "--yes", "--quiet", "--channel=conda-forge", "--always-copy"]
    place = [f"--prefix={folder}/root/usr/local", "--relocate-prefix=/usr/local"]
    packages.install(
        ["debootstrap", "--variant=minbase", debian, "root"],
        ["rm", "-r", "root/usr/local"],
        [*create, *place, f"python={python}"],
        ["chmod", "-R", "a+rX", "root/usr/local"],
        ["tar", "-cf", "root.tar", "--exclude=*.deb", "-C", "root", "."],
        ["rm", "-r", "--one-file-system", "root"],
        into=folder,
    )
    return folder / "root.tar"


def wheels(source: Path = ROOT) -> Path:
    """Returns a folder with the packages that a checkout's image needs."""
    python, _ = _versions(source)
    programs = packages.conda(f"python={python}", "pip", name=f"image-python-{python}-with-pip")
    return pinned_wheels(str(programs / "python"), source)


def _versions(source: Path) -> tuple[str, str]:
    """Returns the minor version of Python and the code name of Debian."""
    (found,) = re.findall(r":(\d+\.\d+)\.\d+-slim-(\w+)", name(source))
    return found
