"""Builds the guest's disk: Debian 12, on which the manual's commands have installed Python and this checkout.

The last release is installed beside it, on Debian's own Python, which also runs agent.py.
"""

import hashlib
import os
import platform
import shutil
import subprocess
from pathlib import Path

import pytest

from coordinator import __version__
from scripts.environment import ROOT
from tests.clients.packages import need
from tests.faults import releases
from tests.parts import history
from tests.support.doc_blocks import find_examples, script_of
from tests.support.manual_blocks import BLOCKS

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "coordinator-tests")
DEBIAN = (
    "systemd,systemd-sysv,systemd-container,dbus,udev,iproute2,openssh-server,openssh-client,python3-venv,"
    "ca-certificates,linux-image-cloud-amd64"
)
PYTHON = "/opt/python-3.15"
CURRENT = f"/opt/coordinator-{__version__}"
PREVIOUS = "/opt/coordinator-PREVIOUS"
PREVIOUS_VERSION, PREVIOUS_COMMIT = "0.8.0", releases.V0_8_0
(INSTALL,) = (script_of(each) for each in find_examples(BLOCKS) if "server" in each[0].words)
INSTALL_PREVIOUS = f"""
python3 -m venv {PREVIOUS}
{PREVIOUS}/bin/pip install --constraint deploy/constraints.txt .
"""
SOURCE = ("LICENSE", "README.md", "client", "coordinator", "deploy", "pyproject.toml")
AGENT = """\
[Service]
Environment=HOME=/root
ExecStart=sh -c 'udevadm settle; exec python3 /opt/agent.py'
ExecStopPost=systemctl --force --force poweroff
StandardOutput=journal+console
"""
AS_ROOT = """
mount -t proc proc proc
mount --rbind /dev dev
mount -t tmpfs -o mode=700 memory root
for path in /etc/hosts /etc/resolv.conf /etc/ssl/certs; do
    [ -e .$path ] || touch .$path
    mount -o bind,ro $path .$path
done
mkdir root/bin root/source
cp "$(command -v micromamba)" root/bin
tar -xf "$1" -C root/source
export HOME=/root TMPDIR=/tmp
exec chroot . env -u MAMBA_ROOT_PREFIX -C ~/source PATH=$HOME/bin:/usr/sbin:/usr/bin \\
    PIP_BUILD_CONSTRAINT=$HOME/source/deploy/constraints.txt bash -euc "$2"
"""
"""Runs the script $2 on the future disk, with this machine's network, in the source from the archive $1.

The home folder is lost afterwards, so an installation that depends on it fails in the guest.
"""


def build(folder: Path) -> None:
    """Writes the kernel and the disk to a folder. Skips the test if the guest can't run here."""
    for program in ("debootstrap", "micromamba", "mke2fs", "qemu-system-x86_64", "unshare"):
        need(program)
    if os.geteuid() or platform.machine() != "x86_64":
        pytest.skip("the guest's image is built by root on x86-64")
    if not history.git("cat-file", "-t", PREVIOUS_COMMIT):
        pytest.skip(f"the history does not contain {PREVIOUS_COMMIT}")
    root, source = folder / "root", folder / "source.tar"
    _run("cp", "--archive", _debian(), root)
    separate = ("unshare", "--mount", "--propagation=private", "bash", "-euc", AS_ROOT, "install")

    _run("tar", "-cf", source, "--exclude=__pycache__", *SOURCE)
    # The manual's commands must also work for an administrator who has a strict umask.
    _run(*separate, source, f"umask 077\n{INSTALL}", cwd=root)
    _run("git", "archive", f"--output={source}", PREVIOUS_COMMIT, *SOURCE)
    _run(*separate, source, INSTALL_PREVIOUS, cwd=root)

    shutil.copy(Path(__file__).with_name("agent.py"), root / "opt")
    (root / "etc/systemd/system/agent.service").write_text(AGENT)
    (root / "root/.ssh").mkdir(mode=0o700, exist_ok=True)
    for name in ("vmlinuz", "initrd.img"):
        shutil.copy(root / name, folder)
    _run("mke2fs", "-F", "-t", "ext4", "-d", root, folder / "disk", "3G")
    _run("rm", "-r", "--one-file-system", root)


def _debian() -> Path:
    """Returns a folder with Debian's files, which are installed only once."""
    folder = CACHE / f"bookworm-{hashlib.sha256(DEBIAN.encode()).hexdigest()[:12]}"
    if not (folder / "initrd.img").exists() or (folder / "debootstrap").exists():
        shutil.rmtree(folder, ignore_errors=True)
        _run("debootstrap", "--variant=minbase", f"--include={DEBIAN}", "bookworm", folder)
    return folder


def _run(*command: str | Path, cwd: Path = ROOT) -> None:
    done = subprocess.run(
        command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True, umask=0o022
    )
    assert done.returncode == 0, f"{command}\n{done.stdout[-2_000:]}\n{done.stderr[-2_000:]}"
