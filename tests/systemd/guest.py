"""Debian with a real systemd, under qemu's software emulation. The guest has no network device.

The guest is the operator's machine. It runs three more machines as containers of systemd-nspawn, at 10.0.0.1 to
10.0.0.3. Its clock counts instructions, so that a slow or busy host causes no timeouts in the guest.
"""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from coordctl.processes import die_with_parent

SCRIPT_S = 400
"""The timeout of a script, measured by the guest's clock."""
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
def booted(image: Path, folder: Path) -> Iterator[Guest]:
    """Boots the guest from the result of `image.build`. Its changes to the disk are discarded."""
    console = folder / "console.log"
    kernel = "root=/dev/vda rw console=ttyS0 quiet mitigations=off systemd.wants=agent.service"
    command = [
        *(sys.executable, die_with_parent.__file__, "qemu-system-x86_64", "-nodefaults"),
        *("-accel", "tcg,tb-size=1024", "-icount", "shift=0", "-rtc", "clock=vm"),
        *("-cpu", "Nehalem", "-smp", "1", "-m", "3G", "-nic", "none", "-display", "none"),
        *("-no-reboot", "-serial", f"file:{console}", "-device", "virtio-rng"),
        *("-kernel", image / "vmlinuz", "-initrd", image / "initrd.img", "-append", kernel),
        *("-drive", f"file={image / 'disk'},format=raw,if=virtio,snapshot=on"),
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
