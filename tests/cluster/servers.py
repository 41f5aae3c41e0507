"""Simulated machines on which Coordinator is installed below /opt, and which a stand-in for `ssh` reaches.

Each has its own mounts and processes. What it writes to /etc, /var and the like goes to overlays in memory, so no file
or user of this machine changes. All its processes end with the test.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from shlex import quote

import pytest

from coordinator import __version__
from scripts.environment import ROOT
from tests.cluster.machines import Machine

PYTHON = f"python{sysconfig.get_python_version()}"
EARLIER = "0.8.0.post0"
"""The version that the last release reports on these machines, which differs from that of any checkout."""
CURRENT = f"/opt/coordinator-{__version__}"
OTHER = "/opt/coordinator-other"
"""A second virtual environment with this version."""
BOOT = f"""
mount -t tmpfs memory "$1"
for folder in /etc /var /opt /usr/local/bin; do
    mkdir -p "$1/upper$folder" "$1/work$folder"
    mount -t overlay overlay -o "lowerdir=$folder,upperdir=$1/upper$folder,workdir=$1/work$folder" $folder
done
mount -t tmpfs memory /run
rm -rf /opt/coordinator* /etc/coordinator /etc/.coordinator-change /var/{{lib,backups}}/coordinator
rm -rf /etc/systemd/system/coordinator.service*
mkdir /opt/coordinator
cd /opt/coordinator
mkdir python packages source earlier
mount -o bind,ro {quote(sys.base_prefix)} python
mount -o bind,ro {quote(sysconfig.get_path("purelib"))} packages
mount -o bind,ro {quote(str(ROOT))} source
[ -z "$2" ] || mount -o bind,ro "$2" earlier
program() {{
    rm -f $1
    printf '#!/bin/sh\\nexec %s "$@"\\n' "$2" >$1
    chmod +x $1
}}
environment() {{
    mkdir -p $1/bin $1/lib/{PYTHON}/site-packages
    ln -s $PWD/python/bin/{PYTHON} $1/bin/python
    echo "home = $PWD/python/bin" >$1/pyvenv.cfg
    printf '%s\\n' $PWD/$2 $PWD/$2/client $PWD/packages >$1/lib/{PYTHON}/site-packages/all.pth
    program $1/bin/coordinator "$1/bin/python -P -m coordinator"
}}
environment {CURRENT} source
environment {OTHER} source
environment /opt/coordinator-{EARLIER} earlier
ln -sf {CURRENT}/bin/coordinator /usr/local/bin
program /usr/local/bin/systemctl "{CURRENT}/bin/python -IS $PWD/source/tests/cluster/systemctl.py"
echo ready
read -r || true
"""
VARIABLES = (
    "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LD_LIBRARY_PATH=/opt/coordinator/python/lib",
)
SSH = """#!/bin/sh
login="$(dirname "$0")/$1"
shift
exec "$login" "$*"
"""


@contextmanager
def server(machine: Machine, programs: Path, earlier: Path | None = None) -> Iterator[None]:
    """Boots a new machine. During the block, `ssh root@HOST` from the folder `programs` runs commands there.

    `earlier` is the source folder of version EARLIER. If it is given, that version gets a virtual environment too.
    """
    for program in ("unshare", "nsenter", "useradd"):
        if shutil.which(program) is None:
            pytest.skip(f"`{program}` is not installed")
    memory = programs / f"memory-{machine.host}"
    memory.mkdir(parents=True, exist_ok=True)
    separate = ("unshare", "--mount", "--propagation=private", "--pid", "--fork", "--mount-proc")
    with subprocess.Popen(
        [*machine.command, *separate, "bash", "-ec", BOOT, "boot", str(memory), str(earlier or "")],
        env={"PATH": os.environ["PATH"]},
        umask=0o022,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as first:
        assert first.stdout is not None
        if (said := first.stdout.readline()) != "ready\n":
            if said.startswith(("mount:", "unshare:")):
                pytest.skip(f"can't give a machine its own files: {said}")
            pytest.fail(said)
        own = f"/proc/{first.pid}/ns"
        enter = f"nsenter --mount={own}/mnt --net={own}/net --pid={own}/pid_for_children"
        login = programs / f"root@{machine.host}"
        login.write_text(f'#!/bin/sh\nexec {enter} env -i {" ".join(VARIABLES)} sh -c "$1"\n')
        (programs / "ssh").write_text(SSH)
        for script in (login, programs / "ssh"):
            script.chmod(0o755)
        try:
            yield
        finally:
            log = subprocess.run(
                [login, "tail -n 60 /var/log/coordinator.log"], capture_output=True, text=True
            )
            print(f"--- log of {machine.host}\n{log.stdout}")
            login.unlink()
