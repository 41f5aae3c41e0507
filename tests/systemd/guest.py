"""Debian with a real systemd, under qemu's software emulation. The guest has no network device.

The guest is the operator's machine. It runs three more machines as containers of systemd-nspawn, at 10.0.0.1 to
10.0.0.3. Its clock counts instructions, so that a slow or busy host causes no timeouts in the guest.
"""

import compileall
import contextlib
import hashlib
import json
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from coordctl.processes import die_with_parent
from coordinator import __version__
from scripts.environment import ROOT
from tests.clients.packages import need
from tests.faults import releases

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "coordinator-tests")
CONSTRAINTS = ROOT / "deploy/constraints.txt"
DEBIAN = (
    "systemd,systemd-sysv,systemd-container,dbus,udev,iproute2,openssh-server,openssh-client,python3,"
    "linux-image-cloud-amd64"
)
SCRIPT_S = 400
"""The timeout of a script, measured by the guest's clock."""
CURRENT = f"/opt/coordinator-{__version__}"
EARLIER = {
    "8f49266": "/opt/coordinator-first",
    "12f9a23": "/opt/coordinator-0.1.0",
    "33f94af": "/opt/coordinator-third",
}
"""Maps the commit of each earlier release to the path of its virtual environment on all machines."""
AGENT = """\
[Service]
Environment=HOME=/root
ExecStart=sh -c 'udevadm settle; tar -xf /dev/vdb -C /opt && exec python3 /opt/agent.py'
ExecStopPost=systemctl --force --force poweroff
StandardOutput=journal+console
"""
NETWORK = """
ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
cp .ssh/id_ed25519.pub .ssh/authorized_keys
printf '%s\\n' 'StrictHostKeyChecking no' 'LogLevel error' 'KexAlgorithms curve25519-sha256' >.ssh/config
echo 'UsePAM no' >/etc/ssh/sshd_config.d/quick.conf
ip link add switch up type bridge
ip address add 10.0.0.4/24 dev switch
for n in 1 2 3; do
    ip netns add m$n
    ip link add port$n up master switch type veth peer name eth0 netns m$n
    ip -n m$n address add 10.0.0.$n/24 dev eth0
    ip -n m$n link set eth0 up
    ip -n m$n link set lo up
done
mkdir /run/machines
mount -t tmpfs -o mode=755 memory /run/machines
"""
"""Prepares the guest for `new_machine`."""
POWER = """
power_on() {
    systemd-run --quiet --collect --unit m$1 -p Delegate=yes -p RestartForceExitStatus=133 -p KillMode=mixed \\
        systemd-nspawn --quiet --boot --keep-unit --register=no --console=passive --machine m$1 \\
        --network-namespace-path /run/netns/m$1 --directory /run/machines/$1/root
    until ssh root@10.0.0.$1 true 2>/dev/null; do sleep 1; done
}
power_cut() {
    systemctl --quiet is-active m$1 || return 0
    echo 1 >/sys/fs/cgroup/system.slice/m$1.service/cgroup.kill
    while systemctl --quiet is-active m$1 || [ -e /sys/fs/cgroup/system.slice/m$1.service ]; do sleep 0.2; done
    rm -rf /run/systemd/nspawn/propagate/m$1
}
new_machine() {
    local disk=/run/machines/$1
    if [ -e $disk ]; then power_cut $1; umount --recursive $disk/root; rm -r $disk; fi
    mkdir -p $disk/{upper,work,root}
    mount -t overlay overlay -o lowerdir=/,upperdir=$disk/upper,workdir=$disk/work $disk/root
    rm -rf $disk/root/root/{setup,certs} $disk/root/var/log/journal/*
    systemd-id128 new >$disk/root/etc/machine-id
    power_on $1
}
coordctl() { command coordctl --timeout 60 "$@"; }
"""
"""Functions for all scripts. A machine's disk is an overlay on the guest's."""


class Guest:
    """The running guest."""

    def __init__(self, qemu: subprocess.Popen[str], console: Path) -> None:
        self._qemu, self._console = qemu, console
        assert self._read() == "ready\n"
        self.run(f"ln -s {CURRENT}/bin/coordinator {CURRENT}/bin/coordctl /usr/local/bin")

    def _read(self) -> str:
        assert self._qemu.stdout is not None
        line = self._qemu.stdout.readline()
        assert line, f"the guest has stopped:\n{self._console.read_text(errors='replace')[-3_000:]}"
        return line

    def attempt(self, script: str) -> tuple[int, str, str]:
        """Runs a script in bash; returns its exit code, its output and its errors."""
        print(json.dumps([POWER + script, SCRIPT_S]), file=self._qemu.stdin, flush=True)
        code, output, errors = json.loads(self._read())
        return code, output, errors

    def run(self, script: str, code: int = 0) -> str:
        """Runs a script, which must exit with `code`. Returns its stdout, or its stderr if `code` is not 0."""
        print(f"$ {script.strip()}", flush=True)
        found, output, errors = self.attempt(script)
        print(output + errors, flush=True)
        assert found == code, f"{script}\n{output}\n{errors}"
        return errors if code else output


@contextlib.contextmanager
def booted(folder: Path, earlier: Mapping[str, str]) -> Iterator[Guest]:
    """Boots the guest, whose changes to its disk are discarded. Skips the test if the guest can't run here.

    `earlier` has the releases to install beside this version, in the format of EARLIER.
    """
    for program in ("debootstrap", "mke2fs", "qemu-system-x86_64"):
        need(program)
    if os.geteuid() or (platform.machine(), sys.version_info[:2]) != ("x86_64", (3, 11)):
        pytest.skip("the guest's image is built by root on x86-64, with Debian's version of Python")
    image, console = _image(), folder / "console.log"
    kernel = "root=/dev/vda rw console=ttyS0 quiet mitigations=off systemd.wants=agent.service"
    command = [
        *(sys.executable, die_with_parent.__file__, "qemu-system-x86_64", "-nodefaults"),
        *("-accel", "tcg,tb-size=1024", "-icount", "shift=0", "-rtc", "clock=vm"),
        *("-cpu", "Nehalem", "-smp", "1", "-m", "3G", "-nic", "none", "-display", "none"),
        *("-no-reboot", "-serial", f"file:{console}", "-device", "virtio-rng"),
        *("-kernel", image / "vmlinuz", "-initrd", image / "initrd.img", "-append", kernel),
        *("-drive", f"file={image / 'disk'},format=raw,if=virtio,snapshot=on"),
        *("-drive", f"file={_programs(folder, earlier)},format=raw,if=virtio,readonly=on"),
        *("-chardev", "stdio,id=agent,signal=off", "-device", "virtio-serial"),
        *("-device", "virtserialport,chardev=agent,name=agent"),
    ]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as qemu:
        try:
            yield Guest(qemu, console)
        finally:
            qemu.kill()


def _image() -> Path:
    """Returns the folder with the kernel and the disk, which has Debian and the dependencies. It is built once."""
    digest = hashlib.sha256((DEBIAN + AGENT + CONSTRAINTS.read_text()).encode()).hexdigest()
    debian, image = CACHE / "bookworm", CACHE / f"guest-{digest[:12]}"
    if (image / "disk").exists():
        return image
    if not (debian / "initrd.img").exists() or (debian / "debootstrap").exists():
        shutil.rmtree(debian, ignore_errors=True)
        _build("debootstrap", "--variant=minbase", f"--include={DEBIAN}", "bookworm", debian)
    image.mkdir(exist_ok=True)
    shutil.rmtree(packages := debian / "opt/packages", ignore_errors=True)
    _build(sys.executable, "-m", "pip", "install", "--target", packages, "-r", CONSTRAINTS)
    (debian / "etc/systemd/system/agent.service").write_text(AGENT)
    (debian / "root/.ssh").mkdir(mode=0o700, exist_ok=True)
    for name in ("vmlinuz", "initrd.img"):
        shutil.copy(debian / name, image)
    _build("mke2fs", "-F", "-t", "ext4", "-d", debian, image / "draft", "2G")
    (image / "draft").rename(image / "disk")
    return image


def _build(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, umask=0o022)
    assert done.returncode == 0, f"{command}\n{done.stdout[-2_000:]}\n{done.stderr[-2_000:]}"


def _programs(folder: Path, earlier: Mapping[str, str]) -> Path:
    """Returns an archive for /opt, with the agent and a virtual environment for each version."""
    opt = folder / "opt"
    for commit, path in {"": CURRENT, **earlier}.items():
        venv = opt / Path(path).name
        if not commit:
            for name in ("coordinator", "client"):
                shutil.copytree(ROOT / name, venv / "source" / name)
        elif releases.unpack(commit, venv / "source") is None:
            pytest.skip(f"the history does not contain {commit}")
        compileall.compile_dir(venv / "source", quiet=1)
        (site := venv / "lib/python3.11/site-packages").mkdir(parents=True)
        (site / "all.pth").write_text(f"{path}/source\n{path}/source/client\n/opt/packages\n")
        (venv / "pyvenv.cfg").write_text("home = /usr/bin\n")
        (venv / "bin").mkdir()
        (venv / "bin/python").symlink_to("/usr/bin/python3")
        for name, module in (
            ("coordinator", "coordinator"),
            ("coordctl", "coordinator_client.cli"),
        ):
            script = venv / "bin" / name
            script.write_text(f'#!/bin/sh\nexec {path}/bin/python -P -m {module} "$@"\n')
            script.chmod(0o755)
    shutil.copy(Path(__file__).with_name("agent.py"), opt)
    _build("tar", "-cf", folder / "opt.tar", "--mode=a+rX", "-C", opt, ".")
    return folder / "opt.tar"
