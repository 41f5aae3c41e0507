"""Installs a machine's folder from `coordinator init` as a systemd service. All functions raise ConfigError.

Each command first checks as much as it can, and then makes one all-or-nothing `Change`.
"""

import contextlib
import dataclasses
import os
import pwd
import re
import shutil
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from coordinator.errors import ConfigError, FatalError
from coordinator.features.backups.settings import BackupSettings
from coordinator.node.serving import lock_wait
from coordinator.settings.core import Member, Settings
from coordinator.tools.recovery.command import warn_of_newer_data
from coordinator.tools.recovery.new_cluster import check_revisions_grow, cluster_key_in, restore_as
from coordinator.tools.recovery.render import receiver_lines, revocation_lines, warnings
from coordinator.tools.recovery.stored_state import format_in
from coordinator.tools.setup import checks, programs
from coordinator.tools.setup.change import UNIT, Change, before_start, changing, command_of
from coordinator.tools.setup.checks import content_of
from coordinator.tools.setup.folders import BACKUP_DIR, SETTINGS, SETTINGS_DIR, TRUSTED
from coordinator.tools.setup.members import ANYWAY, Members, takes_part
from coordinator.tools.setup.settings_text import cluster_in, with_cluster

USER = "coordinator"
UNITS_DIR = "/etc/systemd/system"
COMMANDS_DIR = "/usr/local/bin"
FILE_SIZE_BYTES_MAX = 1024 * 1024
FILES_MAX = 100

_OF_NODE = re.compile(r"node-[A-Za-z0-9._-]+\.(pem|key)")
_REJOIN = b"[Service]\nEnvironment=COORDINATOR_REJOIN=true\n"
_HOLD = b"[Service]\nEnvironment=COORDINATOR_HOLD_FORMAT=true\n"
_RELOAD = b"[Service]\nExecReload=/bin/kill -HUP $MAINPID\nRestartForceExitStatus=SIGHUP\n"


def _belongs(name: str) -> bool:
    return name in (SETTINGS, UNIT, TRUSTED) or _OF_NODE.fullmatch(name) is not None


def read_folder(folder: Path) -> dict[str, bytes]:
    """Returns the files of a machine's folder, by name."""
    with _reported(f"read {folder}"):
        return _complete({f.name: f.read_bytes() for f in folder.iterdir() if _belongs(f.name)})


def read_archive(source: BinaryIO) -> dict[str, bytes]:
    """Returns the files in a tar archive of a machine's folder, by name."""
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
    """The systemd service on this machine. Each public method returns lines that tell the user what it did."""

    settings_dir: Path = Path(SETTINGS_DIR)
    units_dir: Path = Path(UNITS_DIR)
    commands_dir: Path = Path(COMMANDS_DIR)

    def install(
        self, files: Mapping[str, bytes], *, rejoin: bool, force: bool, allow_outage: bool = False
    ) -> list[str]:
        """Installs and starts the node. Existing settings are replaced only with `force`."""
        with self._changing("install the node") as change:
            if rejoin and change.running:
                raise ConfigError(
                    "the node runs here: stop it first with `systemctl stop coordinator`"
                )
            before = None
            with contextlib.suppress(ConfigError):
                before = checks.settings_in(self.settings_dir)
            wanted, kept = self._choose(files, before, force=force)
            changed = {file: new for file, new in wanted.items() if content_of(file) != new}
            lines = _report_kept(kept, has_effect=bool(changed) or rejoin)
            restart = _needs_restart(changed, force=force)
            self._check(wanted, before, rejoin=rejoin, allow_outage=allow_outage)
            in_cluster = False
            if change.running and before is not None:
                if restart:
                    in_cluster = _prepare_restart(before, allow_outage=allow_outage)
                if changed and not allow_outage:
                    self._check_accepted(wanted, before)

            settings = self._put_files(change, wanted, changed, before)
            lines += self._prepare_data(change, settings, rejoin=rejoin, force=force)
            self._apply(change, restart=restart, in_cluster=in_cluster, enable=True)
        if before is not None and Members(before).are(settings.first_members) is False:
            lines.append(
                "warning: the setting `cluster` does not name the present members: run `coordinator setup update`, "
                "and install again"
            )
        return [*lines, f"{settings.name} runs"]

    def _put_files(
        self,
        change: Change,
        wanted: Mapping[Path, bytes],
        changed: Mapping[Path, bytes],
        before: Settings | None,
    ) -> Settings:
        """Adds the changed files to `change`, and returns the new settings.

        If the node was renamed, the private key file for its old name is removed.
        """
        account = _account()
        if before is None and self.settings_dir.is_dir():
            self.settings_dir.chmod(0o755)
        for file, content in changed.items():
            if file.name == UNIT:
                change.put(file, content, 0o644)
            else:
                change.put(file, content, 0o640, _owner(file, account))
        with checks.staged(_by_name(wanted), self.settings_dir) as (settings, _):
            if before is not None and before.name != settings.name:
                change.remove(self.settings_dir / f"node-{before.name}.key")
        return settings

    def _prepare_data(
        self, change: Change, settings: Settings, *, rejoin: bool, force: bool
    ) -> list[str]:
        """Creates the backup folder, and returns messages for the user.

        With `rejoin`, it also extends `change` so that the node joins its cluster with an empty data folder.
        """
        # Create the backup folder only at the default path. A custom path may be missing because its disk is not
        # mounted yet.
        if settings.of(BackupSettings).backup_dir == BACKUP_DIR:
            _provide(Path(BACKUP_DIR))
        if rejoin:
            change.put(self._drop_in("rejoin"), _REJOIN, 0o644)
            return _replace_data(change, settings)[1]
        if _is_alone(settings) or (force and checks.member_in(settings) is None):
            change.remove(self._drop_in("rejoin"))
        return []

    def _choose(
        self, files: Mapping[str, bytes], before: Settings | None, *, force: bool
    ) -> tuple[dict[Path, bytes], list[Path]]:
        """Returns the content that each file will have, and a list of kept files.

        A kept file is an installed file that differs from its counterpart in `files`, but is not replaced.
        """
        trusted, unit = self.settings_dir / TRUSTED, self.units_dir / UNIT
        if not force and trusted.exists():
            keys = {file.name for file in self.settings_dir.glob("node-*.key")}
            other_node = bool(keys) and keys.isdisjoint(files)
            if other_node or not checks.share_authority(files[TRUSTED], content_of(trusted)):
                raise ConfigError(
                    f"{self.settings_dir} belongs to another node or cluster: check the folder and the host, or "
                    "replace it with --force"
                )
        wanted = {self.settings_dir / name: files[name] for name in sorted(files.keys() - {UNIT})}
        named = [getattr(before, name) for name in checks.AUTHORITIES] if before else []
        wanted[trusted] = checks.with_revocations(files[TRUSTED], [trusted, *named])
        text = files[UNIT].decode(errors="replace")
        if programs.program_in(text) == f"{COMMANDS_DIR}/coordinator":
            # Keep the installed interpreter, because only `switch` may change the version.
            python = programs.python_in(content_of(unit).decode(errors="replace"))
            program = _program() if python is None else programs.program_of(str(python))
            text = programs.with_program(text, program)
        wanted[unit] = text.encode()
        kept = []
        # Without `force`, keep the installed CA file, settings and unit, because the operator may have edited them.
        for file in () if force else (trusted, self.settings_dir / SETTINGS, unit):
            if file.exists() and (content := file.read_bytes()) != wanted[file]:
                if file.name == SETTINGS and before is not None:
                    content = _with_present_members(content, wanted[file], before)
                if content != wanted[file] and (
                    file != trusted or checks.adds_to(wanted[file], content)
                ):
                    kept.append(file)
                wanted[file] = content
        return wanted, kept

    def _check(
        self,
        wanted: Mapping[Path, bytes],
        before: Settings | None,
        *,
        rejoin: bool,
        allow_outage: bool,
    ) -> None:
        """Refuses files with which the node would not start, or would lose its identity as a cluster member."""
        with checks.staged(_by_name(wanted), self.settings_dir) as (after, file):
            checks.check_certificates(after)
            python = programs.python_in(wanted[self.units_dir / UNIT].decode(errors="replace"))
            if python is not None and python.parent != Path(sys.executable).parent:
                programs.examine(python, file)
            if python is not None:
                programs.check_readable(python, USER)
            member = checks.member_in(before)
            if before is not None:
                checks.check_still_revoked(before, after)
            if rejoin:
                joining = Members(dataclasses.replace(after, rejoin=True))
                joining.check_replaced(None if member is None else member.member_id)
                return
            checks.check_same_member(before, after)
            if not (
                allow_outage
                or after.join_addresses
                or self._drop_in("rejoin").exists()
                or checks.member_in(after)
            ):
                Members(after).check_founding()
            if before is not None and member is not None and not allow_outage:
                checks.check_same_cluster(before, after)

    def _check_accepted(self, wanted: Mapping[Path, bytes], before: Settings) -> None:
        """Raises ConfigError if the running node refuses a connection that presents the new certificate.

        The other members would then refuse that certificate too.
        """
        with checks.staged(_by_name(wanted), self.settings_dir) as (after, _):
            new = content_of(after.tls_cert_file)
            if not new or new == content_of(before.tls_cert_file):
                return
            if Members(before, after).status() is None and Members(before).status() is not None:
                raise ConfigError(
                    f"{before.name} refuses the new certificate, which is revoked or of an authority that it does "
                    f"not trust yet: install another one, {ANYWAY}"
                )

    def restore(
        self,
        snapshot: Path | BinaryIO,
        revision_bump: int,
        cluster: tuple[Member, ...] = (),
        **choices: bool,
    ) -> list[str]:
        """Restarts the node as a member of a new cluster from a snapshot.

        If `cluster` is given, it replaces the installed setting `cluster`. `choices` are passed to `restore_as`.
        """
        with self._changing("restore the node") as change, contextlib.ExitStack() as stack:
            settings, account = self._installed(), _account()
            if cluster:
                file = self.settings_dir / SETTINGS
                content = with_cluster(file.read_bytes(), cluster)
                with checks.staged({SETTINGS: content}, self.settings_dir) as (settings, _):
                    change.put(file, content, 0o640, _owner(file, account))
            if _is_alone(settings):
                change.remove(self._drop_in("rejoin"))
            data_dir, backup_dir = Path(settings.data_dir), settings.of(BackupSettings).backup_dir
            own = isinstance(snapshot, Path) and snapshot.absolute().parent == Path(backup_dir)
            data_dir.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            restored, lines = _replace_data(change, settings)
            restored.mkdir(mode=0o700)
            os.chown(restored, account.pw_uid, account.pw_gid)
            if not isinstance(snapshot, Path):
                # Store the snapshot from standard input inside the new data folder, so that undoing an interrupted
                # change deletes it too.
                received = Path(tempfile.mkdtemp(dir=restored), "standard input")
                stack.callback(shutil.rmtree, received.parent)
                with open(received, "wb") as copy:
                    shutil.copyfileobj(snapshot, copy)
                snapshot = received
            warn_of_newer_data(snapshot, settings)
            # The node keeps running until the snapshot has been verified.
            member = restore_as(
                settings, snapshot, revision_bump, restored, None, chosen=bool(cluster), **choices
            )
            stack.close()
            # Refuse to repeat a restore: the node would return as the same member, but without its votes and the
            # entries that it has acknowledged.
            if member.cluster_key == cluster_key_in(data_dir):
                raise ConfigError(
                    "this node was already restored from this snapshot: to go back to it once more, give "
                    f"--bump-revision {2 * revision_bump} on every machine"
                )
            check_revisions_grow(member, data_dir)
            present = checks.member_in(settings)
            new_id = next(each.id for each in member.members if each.name == settings.name)
            Members(settings).check_restored_alike(present.member_id if present else None, new_id)
            self._apply(change, restart=True, in_cluster=False)
        lines.append(lock_wait.NOTICE)
        lines.append(f"{settings.name} is restored from revision {member.revision_before} and runs")
        lines += *warnings(member), *revocation_lines(member), *receiver_lines(member)
        if len(member.members) > 1 and own:
            lines.append(
                "restore the other machines from this same file; their own backups differ from it"
            )
        return lines

    def uninstall(self) -> list[str]:
        """Stops a node that is no longer a member, and deletes its files. An interrupted run can be repeated."""
        with self._changing("uninstall the node"):
            settings, unit, lines = self._installed(), self.units_dir / UNIT, []
            Members(settings).check_removed()
            if unit.exists():
                _systemctl("disable")
                _systemctl("stop")
            data_dir = Path(settings.data_dir).resolve()
            if os.path.ismount(data_dir):
                lines.append(f"the data stays in {data_dir}")
            elif data_dir.exists():
                aside = f"{data_dir}.removed-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
                lines.append(f"the data is in {data_dir.rename(aside)}")
            files = [unit, *map(self._drop_in, ("rejoin", "hold", "silent", "reload", "change"))]
            names = SETTINGS, TRUSTED, f"node-{settings.name}.pem", f"node-{settings.name}.key"
            files += [self.settings_dir / name for name in names]
            # Delete the settings last, because repeating an interrupted run needs them.
            for file in sorted(files, key=lambda file: file.name == SETTINGS):
                file.unlink(missing_ok=True)
            _systemctl("daemon-reload")
        return [*lines, f"deleted the unit, settings and certificates of {settings.name}"]

    def switch(self, python: Path, *, allow_outage: bool) -> list[str]:
        """Restarts the node with the release installed for the interpreter `python`.

        The setting `hold_format` is turned on, so that the data stays readable by the previous release.
        """
        with self._changing("switch the version") as change:
            settings, file = self._installed(), self.units_dir / UNIT
            unit = file.read_text(errors="replace")
            if not programs.program_in(unit):
                raise ConfigError(f"{file} has no ExecStart with `coordinator serve`")
            program = programs.program_of(str(python))
            release = programs.examine(python, self.settings_dir / SETTINGS)
            programs.check_readable(python, USER)
            status = Members(settings).status() if change.running else None
            used = format_in(Path(settings.data_dir)) if status is None else status.format
            if used > release.format_max:
                raise ConfigError(
                    f"the cluster has switched to format {used}, and this version {release.version} only knows "
                    f"{release.format_max}: to go back, restore an earlier backup with it"
                )
            in_cluster = change.running and _prepare_restart(settings, allow_outage=allow_outage)

            change.put(file, programs.with_program(unit, program).encode(), 0o644)
            change.put(self._drop_in("hold"), _HOLD, 0o644)
            # A switch keeps the installed unit, which can't reload if an earlier release has written it.
            if "\nExecReload=" in unit:
                change.remove(self._drop_in("reload"))
            else:
                change.put(self._drop_in("reload"), _RELOAD, 0o644)
            for name in ("coordinator", "coordctl"):
                if (self.commands_dir / name).is_symlink() and python.with_name(name).exists():
                    change.link(self.commands_dir / name, python.with_name(name))
            self._apply(change, restart=True, in_cluster=in_cluster)
        return [f"{settings.name} runs version {release.version} from {python.parent.parent}"]

    @contextlib.contextmanager
    def _changing(self, what: str) -> Iterator[Change]:
        _check_machine()
        folder = self.settings_dir.with_name(f".{self.settings_dir.name}-change")
        with _reported(what), contextlib.ExitStack() as stack:
            try:
                change = stack.enter_context(changing(folder, _systemctl))
            except BlockingIOError:
                raise ConfigError(
                    "another `coordinator systemd` is changing this machine: try again when it is done"
                ) from None
            # This drop-in lets systemd complete or undo an interrupted change. Add it first, so that it is in place
            # before any other file changes, and is the last file to be undone.
            if content_of(self._drop_in("change")) != (content := before_start(folder)):
                change.put(self._drop_in("change"), content, 0o644)
            yield change

    def _apply(
        self, change: Change, *, restart: bool, in_cluster: bool, enable: bool = False
    ) -> None:
        """Applies a change, and waits for the node. With `in_cluster`, waits until the node has a leader again."""
        try:
            change.apply(restart=restart, enable=enable)
            # A node reports readiness to systemd even if it has found no majority, so ask the node directly.
            if in_cluster or (restart and not self._notifies()):
                Members(checks.settings_in(self.settings_dir)).await_node(
                    lambda: _systemctl("is-active", check=False), in_cluster=in_cluster
                )
        except ConfigError as error:
            raise FatalError(
                f"the node did not become ready, so the earlier files are put back; `journalctl -u coordinator` "
                f"has its log. {error}"
            ) from None

    def _notifies(self) -> bool:
        return b"Type=notify" in content_of(self.units_dir / UNIT).splitlines()

    def _installed(self) -> Settings:
        if not (self.settings_dir / SETTINGS).exists():
            raise ConfigError("no node is installed here: run `coordinator systemd install` first")
        return checks.settings_in(self.settings_dir)

    def _drop_in(self, name: str) -> Path:
        return self.units_dir / f"{UNIT}.d" / f"{name}.conf"


def _report_kept(kept: list[Path], *, has_effect: bool) -> list[str]:
    """Returns a message for each installed file that was not replaced by its new version.

    Raises ConfigError if there is such a file and the installation would change nothing.
    """
    if kept and not has_effect:
        raise ConfigError(f"nothing was installed: {kept[0]} differs; --force replaces it")
    return [f"kept {file}, which differs; --force replaces it" for file in kept]


def _needs_restart(changed: Iterable[Path], *, force: bool) -> bool:
    """Returns whether the node must restart to use the changed files."""
    # Without `force`, a change to an existing settings file needs no restart. Only the setting `cluster` can change
    # then, and a running node does not use that setting.
    return any(file.name in (SETTINGS, UNIT) and (force or not file.exists()) for file in changed)


def _with_present_members(installed: bytes, given: bytes, before: Settings) -> bytes:
    """Returns the installed settings, with `cluster` taken from `given` if that value names the current members."""
    with contextlib.suppress(ConfigError):
        cluster = cluster_in(given)
        named = before.name in {each.name for each in cluster}
        members = Members(dataclasses.replace(before, cluster=cluster))
        if named and set(cluster) != set(before.cluster) and members.are(cluster, ask_others=True):
            return with_cluster(installed, cluster)
    return installed


def _is_alone(settings: Settings) -> bool:
    """Returns whether the settings name no other node. With `rejoin`, such a node would not start."""
    return len(settings.first_members) == 1 and not settings.join


def _prepare_restart(settings: Settings, *, allow_outage: bool) -> bool:
    """Refuses a restart that would leave the cluster without a majority.

    Returns whether the caller should wait, after the restart, until the node knows a leader again.
    """
    if allow_outage:
        return False
    members = Members(settings)
    members.check_dispensable()
    return takes_part(members.status())


def _replace_data(change: Change, settings: Settings) -> tuple[Path, list[str]]:
    """Plans to replace the data folder. Returns the path for the new folder, and a message about any old data."""
    data_dir = Path(settings.data_dir).resolve()
    if os.path.ismount(data_dir):
        raise ConfigError(
            f"{data_dir} is a mount point, so it can't be moved aside: set data_dir to a folder in it"
        )
    draft, aside = change.replace_data(data_dir)
    used = data_dir.is_dir() and any(data_dir.iterdir())
    return draft, [f"the earlier data is in {aside}"] * used


def _by_name(files: Mapping[Path, bytes]) -> dict[str, bytes]:
    return {file.name: content for file, content in files.items()}


def _owner(file: Path, account: pwd.struct_passwd) -> tuple[int, int]:
    """Returns the uid and gid for a file that the service must be able to read.

    An existing file keeps its user, and also its group if the service owns it. All other files get the service's group.
    """
    with contextlib.suppress(FileNotFoundError):
        found = file.stat()
        return found.st_uid, found.st_gid if found.st_uid == account.pw_uid else account.pw_gid
    return -1, account.pw_gid


def _check_machine() -> None:
    if shutil.which("systemctl") is None:
        raise ConfigError(
            f"this machine has no systemd: copy the folder to {SETTINGS_DIR}, and run "
            f"`coordinator serve --config {SETTINGS_DIR}/{SETTINGS}`"
        )
    if os.geteuid() != 0:
        raise ConfigError("only root can change a service: use sudo")


def _program() -> str:
    """Returns the command for the unit's ExecStart that runs Coordinator with the current Python interpreter."""
    programs.check_visible(__file__)
    return programs.program_of(sys.executable)


def _account() -> pwd.struct_passwd:
    """Returns the service's user, which is created if necessary."""
    with contextlib.suppress(KeyError):
        return pwd.getpwnam(USER)
    options = ("--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin")
    _run("useradd", *options, USER)
    return pwd.getpwnam(USER)


def _provide(folder: Path) -> None:
    """Creates a private folder that the service's user owns.

    If the folder exists and belongs to root, as a new mount does, its owner is changed to that user.
    """
    folder.parent.mkdir(mode=0o755, exist_ok=True)
    folder.mkdir(mode=0o700, exist_ok=True)
    account = _account()
    # A network file system may refuse the chown. If the node then can't write there, it reports that itself.
    with contextlib.suppress(PermissionError):
        if folder.stat().st_uid == 0:
            os.chown(folder, account.pw_uid, account.pw_gid)


def _systemctl(*arguments: str, check: bool = True) -> bool:
    return _run(*command_of(*arguments), check=check)


def _run(*command: str, check: bool = True) -> bool:
    """Returns whether a command succeeded."""
    with _reported(f"run {command[0]}"):
        # Let the child inherit the pipe from `change._watched`. The process that cleans up after an interrupted change
        # then waits for this child to exit too.
        done = programs.run(*command, close_fds=False)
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
