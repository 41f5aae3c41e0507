"""Runs `make test` as on a newcomer's machine: in a copy without `.git`, without root, in an empty environment.

python -m tests.parts.newcomer 3.15 [ARGUMENT OF MAKE]...
"""

import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.parts import history
from tests.parts.commands import MAKE, NOT_RUN, ROOT

PYTHON = "3.15"
"""The version of Python with which `.ci/run` tries this."""
FOR_DOWNLOADS = ("PIP_", "SSL_CERT_", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
"""The beginnings of the variables that the installation keeps. The tests get none of them."""


def copy_source(target: Path) -> None:
    listed = history.git("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    if not listed:
        ignored = [Path(line).name for line in (ROOT / ".gitignore").read_text().split()]
        shutil.copytree(ROOT, target, ignore=shutil.ignore_patterns(".git", *ignored))
    for name in listed.split("\0"):
        if (ROOT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, target / name)


def install_python(version: str, folder: Path) -> Path | str | None:
    """Returns conda-forge's Python of this version, or else the system's."""
    if not shutil.which("micromamba"):
        return shutil.which(f"python{version}")
    create = ("micromamba", "create", "--yes", "--quiet", "--channel", "conda-forge")
    subprocess.run([*create, "--prefix", folder, f"python={version}"], check=True)
    return folder / "bin" / "python"


def main(version: str, *arguments: str) -> int:
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="newcomer-") as name:
        os.chmod(name, 0o755)
        home = Path(name, "home")
        if not (python := install_python(version, Path(name, "python"))):
            print(f"{NOT_RUN} install micromamba or python{version}.")
            return int(os.environ.get("CI") == "true")
        copy_source(home / "coordinator")
        options = {"cwd": home / "coordinator"}
        if os.geteuid() == 0:
            user = pwd.getpwnam("nobody")
            subprocess.run(["chown", "-R", f"{user.pw_uid}:{user.pw_gid}", home], check=True)
            options |= {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}
        empty = {"HOME": str(home), "PATH": os.defpath}
        kept = {k: v for k, v in os.environ.items() if k.upper().startswith(FOR_DOWNLOADS)}
        make = (*MAKE, f"PYTHON={python}", *arguments)
        status = subprocess.call([*make, "install"], env=empty | kept, **options)
        return status or subprocess.call([*make, "test"], env=empty, **options)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
