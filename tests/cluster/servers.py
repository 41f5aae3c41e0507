"""Simulated machines on which Coordinator is installed below /opt, and which a stand-in for `ssh` reaches.

Each has its own mounts and processes. What it writes to /etc, /var and the like goes to overlays in memory, so no file
or user of this machine changes. All its processes end with the test.
"""

from __future__ import annotations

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
EARLIER = "0.1.0"
BOOT = f"""
mount -t tmpfs memory "$1"
for folder in /etc /var /opt /usr/local/bin; do
    mkdir -p "$1/upper$folder" "$1/work$folder"
    mount -t overlay overlay -o "lowerdir=$folder,upperdir=$1/upper$folder,workdir=$1/work$folder" $folder
done
mount -t tmpfs memory /run
rm -rf /opt/coordinator /etc/coordinator /var/{{lib,backups}}/coordinator /etc/systemd/system/coordinator.service*
mkdir /opt/coordinator
cd /opt/coordinator
mkdir -p python packages source earlier bin lib/{PYTHON}/site-packages
mount -o bind,ro {quote(sys.base_prefix)} python
mount -o bind,ro {quote(sysconfig.get_path("purelib"))} packages
mount -o bind,ro {quote(str(ROOT))} source
ln -s $PWD/python/bin/{PYTHON} bin/python
echo "home = $PWD/python/bin" >pyvenv.cfg
[ -z "$2" ] || mount -o bind,ro "$2" earlier
cat >bin/pip <<'END'
#!/bin/sh -e
cd /opt/coordinator
case "$*" in
    "install "*raft_coordinator-{EARLIER}-*.whl) tree=$PWD/earlier ;;
    "install "*raft_coordinator-{__version__}-*.whl) tree=$PWD/source ;;
    *) exit 1 ;;
esac
printf '%s\\n' $tree $tree/client $PWD/packages >lib/{PYTHON}/site-packages/all.pth
END
chmod +x bin/pip
printf '%s\\n' $PWD/source $PWD/source/client $PWD/packages >lib/{PYTHON}/site-packages/all.pth
program() {{
    rm -f /usr/local/bin/$1
    printf '#!/bin/sh\\nexec /opt/coordinator/bin/python -P %s "$@"\\n' "$2" >/usr/local/bin/$1
    chmod +x /usr/local/bin/$1
}}
program coordinator "-m coordinator"
program systemctl $PWD/source/tests/cluster/systemctl.py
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

    `earlier`: the source of version EARLIER. A stand-in for `pip` switches between it and this one, by a wheel's name.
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
