"""Creates a virtual environment with only the packages that `make run` installs.

The environment links to the files of the installed packages, so it needs no network and less than a second.
"""

import re
import sysconfig
import tomllib
import venv
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement

from scripts.environment import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


def requirements_of_make_run() -> list[Requirement]:
    """Returns the project's dependencies, including the extras that the Makefile names."""
    rule = re.search(r"--no-compile -e '?\.(?:\[(.*)\])?'?\n", (ROOT / "Makefile").read_text())
    assert rule, "the Makefile installs in another way than this module expects"
    extras = [PROJECT["optional-dependencies"][name] for name in re.findall(r"\w+", rule[1] or "")]
    return [Requirement(each) for group in (PROJECT["dependencies"], *extras) for each in group]


def with_dependencies(wanted: list[Requirement]) -> list[metadata.Distribution]:
    """Returns the installed distributions that pip would install for these requirements."""
    found: dict[tuple[str, str], metadata.Distribution] = {}
    left = [(each, "") for each in wanted]
    while left:
        requirement, of_extra = left.pop()
        if requirement.marker and not requirement.marker.evaluate({"extra": of_extra}):
            continue
        for extra in ("", *requirement.extras):
            if (requirement.name, extra) not in found:
                package = found[requirement.name, extra] = metadata.distribution(requirement.name)
                left += [(Requirement(each), extra) for each in package.requires or ()]
    return list(found.values())


def create_first_environment(folder: Path) -> Path:
    """Creates the environment in a folder; returns the folder of its commands."""
    venv.create(folder, symlinks=True)
    site = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    for package in with_dependencies(requirements_of_make_run()):
        for name in {file.parts[0] for file in package.files or ()} - {"..", "__pycache__"}:
            if not (site / name).exists():
                (site / name).symlink_to(str(package.locate_file(name)))
    (site / "checkout.pth").write_text(f"{ROOT}\n{ROOT / 'client'}\n")
    for name, entry in PROJECT["scripts"].items():
        module, function = entry.split(":")
        command = folder / "bin" / name
        command.write_text(
            f"#!{folder}/bin/python\nimport sys\nfrom {module} import {function}\nsys.exit({function}())\n"
        )
        command.chmod(0o755)
    return folder / "bin"
