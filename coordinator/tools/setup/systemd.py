"""Makes a machine's folder from `coordinator init` a service of systemd. All functions raise ConfigError."""

from __future__ import annotations

import contextlib
import os
import pwd
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from coordinator.errors import ConfigError
from coordinator.features.backups.settings import BackupSettings
from coordinator.server.gateways import SECTIONS
from coordinator.settings.core import Settings
from coordinator.settings.load import load
from coordinator.tools.recovery.new_cluster import cluster_key_in, restore_as
from coordinator.tools.recovery.render import clock_warnings
from coordinator.tools.setup.folders import BACKUP_DIR, SETTINGS, SETTINGS_DIR, UNIT

USER = "coordinator"
UNITS_DIR = "/etc/systemd/system"
TRUSTED = "ca.pem"
FILE_SIZE_BYTES_MAX = 1024 * 1024
FILES_MAX = 100
HIDDEN_FROM_SERVICE = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""By ProtectHome and PrivateTmp in the unit."""

_OF_NODE = re.compile(r"node-[A-Za-z0-9._-]+\.(pem|key)")
_PROGRAM = re.compile(r"^ExecStart=/usr/local/bin/coordinator ", re.MULTILINE)
_REJOIN = "[Service]\nEnvironment=COORDINATOR_REJOIN=true\n"


def _belongs(name: str) -> bool:
    return name in (SETTINGS, UNIT, TRUSTED) or _OF_NODE.fullmatch(name) is not None


def read_folder(folder: Path) -> dict[str, bytes]:
    """Returns the files of a machine's folder, by name."""
    with _reported(f"read {folder}"):
        return _complete({f.name: f.read_bytes() for f in folder.iterdir() if _belongs(f.name)})


def read_archive(source: BinaryIO) -> dict[str, bytes]:
    """The same from a tar archive of such a folder."""
    files: dict[str, bytes] = {}
    try:
        with tarfile.open(fileobj=source, mode="r|*") as archive:
            for number, member in enumerate(archive):
                name = member.name.rpartition("/")[2]
                if number == FILES_MAX or member.size > FILE_SIZE_BYTES_MAX or name in files:
                    raise ConfigError("the archive holds more than the folder of one machine")
                if member.isfile() and _belongs(name) and (file := archive.extractfile(member)):
                    files[name] = file.read()
    except (tarfile.TarError, EOFError) as error:
        raise ConfigError(f"standard input is not a tar archive: {error}") from None
    return _complete(files)


def _complete(files: dict[str, bytes]) -> dict[str, bytes]:
    missing = [name for name in (SETTINGS, UNIT, TRUSTED) if name not in files]
    missing += [
        f"node-NAME{ending}"
        for ending in (".pem", ".key")
        if not any(name.startswith("node-") and name.endswith(ending) for name in files)
    ]
    if missing:
        raise ConfigError(
            f"{missing[0]} is missing: give the folder that `coordinator init` wrote for this machine"
        )
    return files


@dataclass(frozen=True)
class Service:
    """The service on this machine."""

    settings_dir: Path = Path(SETTINGS_DIR)
    units_dir: Path = Path(UNITS_DIR)

    def install(self, files: Mapping[str, bytes], *, rejoin: bool, force: bool) -> Iterator[str]:
        """Installs and starts the node; yields what it did. Existing settings stay unless `force`."""
        _check_machine()
        unit = _PROGRAM.sub(
            lambda _: f"ExecStart={_program()} ", files[UNIT].decode(errors="replace")
        )
        if rejoin and _systemctl("is-active", check=False):
            raise ConfigError("the node runs here: stop it first with `systemctl stop coordinator`")
        wanted = {self.settings_dir / name: files[name] for name in files.keys() - {UNIT}}
        wanted[self.units_dir / UNIT] = unit.encode()
        rejoin_file = self.units_dir / f"{UNIT}.d" / "rejoin.conf"
        restart = rejoin
        with _reported("install the node"):
            if force:
                for earlier in (rejoin_file, *self.settings_dir.glob("node-*.key")):
                    if earlier not in wanted:
                        earlier.unlink(missing_ok=True)
            else:
                self._check_same_node(files)
            group = _account().pw_gid
            self.settings_dir.mkdir(exist_ok=True)
            self.settings_dir.chmod(0o755)
            for file, content in sorted(wanted.items()):
                # The operator may have edited all but the node's certificate.
                if not _OF_NODE.fullmatch(file.name) and file.exists():
                    if file.read_bytes() == content:
                        continue
                    if not force:
                        yield f"kept {file}, which differs; --force replaces it"
                        continue
                    restart = restart or file.name != TRUSTED
                if file.name == UNIT:
                    _write(file, content, 0o644)
                else:
                    _write(file, content, 0o640, group)
            settings = self._settings()
            # Another folder is the operator's: if it is missing, its disk may not be mounted.
            if settings.of(BackupSettings).backup_dir == BACKUP_DIR:
                _provide(Path(BACKUP_DIR))
            if rejoin:
                _write(rejoin_file, _REJOIN.encode(), 0o644)
            _systemctl("daemon-reload")
            # A node that keeps failing is not active, but systemd is about to start it again.
            if restart:
                _systemctl("stop")
            if rejoin:
                yield from _move_aside(Path(settings.data_dir))
        _systemctl("enable", "--now")
        yield f"{settings.name} runs"

    def _check_same_node(self, files: Mapping[str, bytes]) -> None:
        trusted = self.settings_dir / TRUSTED
        if not trusted.exists():
            return
        installed = {file.name for file in self.settings_dir.glob("node-*.key")}
        if files[TRUSTED] not in trusted.read_bytes() or not installed <= files.keys():
            raise ConfigError(
                f"{self.settings_dir} belongs to another node or cluster: check the folder and the host, or replace "
                "it with --force"
            )

    def _settings(self) -> Settings:
        return load({}, {}, str(self.settings_dir / SETTINGS), sections=SECTIONS)

    def restore(self, snapshot: Path | BinaryIO, revision_bump: int) -> Iterator[str]:
        """Restarts the node as a member of a new cluster from a snapshot; yields what it did."""
        _check_machine()
        if not (self.settings_dir / SETTINGS).exists():
            raise ConfigError("no node is installed here: run `coordinator systemd install` first")
        settings, account = self._settings(), _account()
        data_dir, backup_dir = Path(settings.data_dir), settings.of(BackupSettings).backup_dir
        own_backup = isinstance(snapshot, Path) and snapshot.absolute().parent == Path(backup_dir)
        with _reported(f"restore into {data_dir.parent}"):
            data_dir.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            # The node runs on until the snapshot has proved to be whole.
            with tempfile.TemporaryDirectory(prefix=".restore-", dir=data_dir.parent) as draft:
                if not isinstance(snapshot, Path):
                    with open(received := Path(draft, "standard input"), "wb") as file:
                        shutil.copyfileobj(snapshot, file)
                    snapshot = received
                restored = Path(draft, "data")
                member = restore_as(settings, snapshot, revision_bump, restored)
                # It would return as the same member, without its votes and the entries that it has acknowledged.
                if member.cluster_key == cluster_key_in(data_dir):
                    raise ConfigError(
                        "this node was already restored from this snapshot: to go back to it once more, give "
                        f"--bump-revision {2 * revision_bump} on every machine"
                    )
                for path in (restored, *restored.rglob("*")):
                    os.chown(path, account.pw_uid, account.pw_gid)
                _systemctl("stop")
                yield from _move_aside(data_dir)
                os.rename(restored, data_dir)
        _systemctl("start")
        yield f"{settings.name} is restored from revision {member.revision_before} and runs"
        yield from clock_warnings(member)
        if len(member.members) > 1 and own_backup:
            yield "restore the other machines from this same file; their own backups differ from it"


def _check_machine() -> None:
    if shutil.which("systemctl") is None:
        raise ConfigError(
            f"this machine has no systemd: copy the folder to {SETTINGS_DIR}, and run "
            f"`coordinator serve --config {SETTINGS_DIR}/{SETTINGS}`"
        )
    if os.geteuid() != 0:
        raise ConfigError("only root can change a service: use sudo")


def _program() -> str:
    """Returns the command in the unit that runs this installation."""
    for path in (sys.executable, os.path.realpath(sys.executable), __file__):
        if any(Path(path).is_relative_to(hidden) for hidden in HIDDEN_FROM_SERVICE):
            raise ConfigError(
                f"the service may not read {path}: install Coordinator and its Python for all users, as below /opt"
            )
    quoted = sys.executable.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{quoted}" -P -m coordinator'


def _account() -> pwd.struct_passwd:
    """Returns the service's user, which is created if necessary."""
    with contextlib.suppress(KeyError):
        return pwd.getpwnam(USER)
    options = ("--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin")
    _run("useradd", *options, USER)
    return pwd.getpwnam(USER)


def _provide(folder: Path) -> None:
    """Creates a folder for the service alone, or hands over one that exists, such as that of a new disk."""
    folder.parent.mkdir(mode=0o755, exist_ok=True)
    folder.mkdir(mode=0o700, exist_ok=True)
    account = _account()
    # A file server may decide on the owner. The node reports it if it can't write there.
    with contextlib.suppress(PermissionError):
        if folder.stat().st_uid == 0:
            os.chown(folder, account.pw_uid, account.pw_gid)


def _write(file: Path, content: bytes, mode: int, group: int = -1) -> None:
    """Replaces a file in one step, as a running node may read it."""
    file.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(
        dir=file.parent, prefix=f".{file.name}.", delete=False
    ) as draft:
        draft.write(content)
        draft.flush()
        os.fchown(draft.fileno(), -1, group)
        os.fchmod(draft.fileno(), mode)
        os.fsync(draft.fileno())
    os.replace(draft.name, file)


def _move_aside(data_dir: Path) -> Iterator[str]:
    if data_dir.is_dir() and any(data_dir.iterdir()):
        stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        os.rename(data_dir, aside := data_dir.with_name(f"{data_dir.name}.before-{stamp}"))
        yield f"the earlier data is in {aside}"


def _systemctl(*arguments: str, check: bool = True) -> bool:
    unit = () if arguments == ("daemon-reload",) else (UNIT,)
    return _run("systemctl", *arguments, *unit, check=check)


def _run(*command: str, check: bool = True) -> bool:
    """Returns whether a command succeeded."""
    with _reported(f"run {command[0]}"):
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace"
        )
    if check and done.returncode:
        raise ConfigError(f"`{' '.join(command)}` failed: {' '.join(done.stderr.split())}")
    return not done.returncode


@contextlib.contextmanager
def _reported(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        place = f"{error.filename}: " if error.filename else ""
        raise ConfigError(f"can't {what}: {place}{error.strerror}") from None
