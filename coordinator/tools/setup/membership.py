"""Changes the members of a cluster that `coordinator init` has set up, and updates the setup folder to match.

The cluster is changed first, and the folder is then derived from the cluster's members. So an interrupted command can
simply be repeated. All functions raise ConfigError, and yield messages about what they did and what is left to do.
"""

import contextlib
import json
import os
import shlex
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from coordinator.errors import ConfigError
from coordinator.naming import split_address
from coordinator.settings.core import Member
from coordinator.tools.certs.authority import Authority, Use, describe
from coordinator.tools.certs.folder import (
    ADMIN,
    CERTIFICATE_DAYS,
    REVOKED,
    CertificateFolder,
    read_file,
    write_file,
)
from coordinator.tools.endpoints import Endpoints
from coordinator.tools.setup.change import UNIT
from coordinator.tools.setup.checks import with_revocations
from coordinator.tools.setup.folders import (
    CLIENT_PORT,
    CONTEXT,
    PEER_PORT,
    SETTINGS,
    TRUSTED,
    Machine,
    installation,
    look_up,
    machines_of,
)
from coordinator.tools.setup.settings_text import cluster_in, for_machine, with_cluster
from coordinator_client.errors import InvalidArgument
from coordinator_client.pb import cluster_pb2
from coordinator_common.addresses import name_for_tls, without_schemes
from coordinator_common.contexts import ContextFile, find_context
from coordinator_common.files import private

_NO_MEMBER = cluster_pb2.Member()


class Setup:
    """A setup folder that `coordinator init` has written, and the running cluster that belongs to it."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._admin = folder, folder / ADMIN
        if not (self._admin / CONTEXT).is_file() or not self._nodes():
            raise ConfigError(f"{folder} is not a folder of `coordinator init`: name it with --dir")
        # Try a dummy edit of each settings file in memory, so that a file that can't be edited causes an error before
        # the cluster is changed.
        for name in self._nodes():
            self._settings_with(name, (Member(name, "host:1"),))
        self._cluster = Endpoints(str(self._admin.absolute()), "bring back a majority first")

    def add(self, arguments: Sequence[str]) -> Iterator[str]:
        """Adds a non-voting member (learner) for each HOST or NAME=HOST, and writes the folder to install there."""
        members = self._members()
        machines = self._machines(arguments, members)
        for machine in machines:
            if machine.name not in self._nodes():
                self._check_free(machine.name)
        authority = CertificateFolder(self._admin).authority()
        yield from look_up([each for each in machines if each.name not in self._nodes()])
        for machine in machines:
            if machine.name not in members:
                address = machine.address(PEER_PORT)
                request = cluster_pb2.MemberAddRequest(name=machine.name, peer_address=address)
                self._cluster.change("MemberAdd", request)
                yield f"Added {machine.name} as a learner."
            if machine.name not in self._nodes():
                model = self._write_folder(machine, members, authority)
                yield f"Wrote {self._folder / machine.name}, with the settings of {model}."
        new = [each for each in machines if not members.get(each.name, _NO_MEMBER).voter]
        steps = [
            "Start each new node, which becomes a voter when it has caught up:",
            *(installation(self._folder, each, "--rejoin") for each in new),
        ]
        yield from self.update(steps if new else (), skipped=[each.name for each in new])

    def remove(self, names: Sequence[str]) -> Iterator[str]:
        """Removes members, and deletes their folders."""
        members, nodes, names = self._members(), self._nodes(), list(dict.fromkeys(names))
        if unknown := [name for name in names if name not in members and name not in nodes]:
            raise ConfigError(f"there is no member {unknown[0]}; there are {', '.join(members)}")
        if not any(
            each.voter and name in nodes for name, each in members.items() if name not in names
        ):
            raise ConfigError(f"at least one voter with a folder in {self._folder} must remain")
        addresses = {each.name: each.peer_address for each in self._listed()}
        addresses |= {name: each.peer_address for name, each in members.items()}
        self._cluster.avoid([_host(addresses[name]) for name in names if name in addresses])
        # Remove disconnected members first, because the connected members may be needed for a majority.
        for member in sorted(members.values(), key=lambda each: each.connected):
            if member.name in names:
                self._cluster.change("MemberRemove", cluster_pb2.MemberRemoveRequest(id=member.id))
                yield f"Removed {member.name}."
        steps = ["Take each removed node off its machine, unless that is lost:"]
        for name in names:
            if name in nodes:
                yield self._delete_folder(name)
            if name in nodes and name in addresses:
                steps.append(f"  ssh root@{_host(addresses[name])} coordinator systemd uninstall")
        yield from self.update(steps if steps[1:] else ())

    def update(self, first: Sequence[str] = (), skipped: Sequence[str] = ()) -> Iterator[str]:
        """Writes the current members into each node's settings file and the `coordctl` contexts (connection files).

        The lines in `first` are printed before the install commands. Nodes in `skipped` get no install command.
        """
        members, nodes = self._members(), self._nodes()
        # Leave out learners without a folder. They are read replicas. If the setting `cluster` listed them, a restore
        # would make them voters.
        cluster = tuple(
            Member(name, each.peer_address)
            for name, each in members.items()
            if each.voter or name in nodes
        )
        yield from self._update_contexts(cluster)
        for name in nodes:
            if name in members:
                file = self._folder / name / SETTINGS
                text = self._settings_with(name, cluster)
                if text.encode() != read_file(file):
                    write_file(file, text.encode(), file.stat().st_mode & 0o777)
                    yield f"Updated `cluster` in {file}."
            else:
                yield f"{name} is no member: add it again, or delete its folder with `coordinator setup remove {name}`."
        for each in cluster:
            if each.name not in nodes:
                yield f"{each.name} has no folder here: correct `cluster` in its settings yourself."
        if len(cluster) % 2 == 0:
            yield f"{len(cluster)} nodes tolerate no more failures than {len(cluster) - 1}."
        if first:
            yield from ("", *first)
        yield from ("", "Update the setting `cluster` on the machines, which restarts no node:")
        for each in cluster:
            if each.name in nodes and each.name not in skipped:
                yield installation(self._folder, Machine(each.name, _host(each.peer_address)))
        yield from ("", f"Give your programs these endpoints: {self._context()['endpoints']}")

    def _nodes(self) -> list[str]:
        return sorted(file.parent.name for file in self._folder.glob(f"[!.]*/{SETTINGS}"))

    def _members(self) -> dict[str, cluster_pb2.Member]:
        reply = self._cluster.ask("MemberList", cluster_pb2.MemberListRequest(linearizable=True))
        return {each.name: each for each in reply.members}

    def _settings_with(self, name: str, cluster: tuple[Member, ...]) -> str:
        file = self._folder / name / SETTINGS
        try:
            return with_cluster(read_file(file), cluster).decode()
        except ConfigError as error:
            raise ConfigError(f"{file}: {error}") from None

    def _listed(self) -> list[Member]:
        """Returns every member that the setting `cluster` lists in any node's folder."""
        files = (self._folder / name / SETTINGS for name in self._nodes())
        return [each for file in files for each in cluster_in(read_file(file))]

    def _machines(
        self, arguments: Sequence[str], members: dict[str, cluster_pb2.Member]
    ) -> list[Machine]:
        """Parses the arguments, and chooses a name for each unnamed host. An existing member keeps its name."""
        by_host = {_host(each.peer_address): name for name, each in members.items()}
        given = {each.rpartition("=")[0] for each in arguments}
        taken = {name.lower() for name in (*members, *self._nodes(), *given)}
        # Don't reuse the name of a removed node, because old logs and backups still carry that name.
        taken |= {file.stem.removeprefix("removed-") for file in self._admin.glob("removed-*.pem")}
        free = (
            name
            for n in range(1, len(taken) + len(arguments) + 1)
            if (name := f"n{n}") not in taken
        )
        machines = machines_of(
            [
                each
                if "=" in each
                else f"{by_host.get(each.strip('[]').lower()) or next(free)}={each}"
                for each in arguments
            ]
        )
        for each in machines:
            if by_host.get(each.host, each.name) != each.name:
                raise ConfigError(f"{each.host} is the machine of {by_host[each.host]}")
            if each.name in members and each.host not in by_host:
                raise ConfigError(
                    f"{each.name} is a member at {members[each.name].peer_address}: choose another name"
                )
            if each.name in self._nodes() and name_for_tls(each.host) not in self._hosts(each.name):
                raise ConfigError(
                    f"{self._folder / each.name} is for another host: choose another name, or run "
                    f"`coordinator certs renew {shlex.quote(str(self._folder))} {each.name} --add-host {each.host}`"
                )
        return machines

    def _check_free(self, name: str) -> None:
        if any(each.name.lower() == name.lower() for each in self._folder.iterdir()):
            raise ConfigError(f"{self._folder / name} exists: move it away, or choose another name")

    def _hosts(self, name: str) -> Sequence[str]:
        return describe(read_file(self._folder / name / f"node-{name}.pem")).hosts

    def _write_folder(
        self, machine: Machine, members: dict[str, cluster_pb2.Member], authority: Authority
    ) -> str:
        """Creates a new node's folder from an existing node's folder, and returns the name of the existing node.

        The settings are copied because some of them must be equal on all nodes.
        """
        models = [name for name in self._nodes() if name in members]
        if not models:
            raise ConfigError(f"no member has a folder in {self._folder}")
        model = self._folder / models[0]
        own = {name_for_tls(_host(each.peer_address)) for each in members.values()}
        shared = set.intersection(*(set(self._hosts(name)) for name in models))
        hosts = machine.host, *sorted(shared - own)
        issued = authority.issue(Use.NODE, machine.name, hosts, CERTIFICATE_DAYS)
        before = Machine(model.name, _host(members[model.name].peer_address))
        try:
            draft = Path(tempfile.mkdtemp(prefix=f".{machine.name}.", dir=self._folder))
            try:
                CertificateFolder(draft).store(f"node-{machine.name}", issued)
                for name in (UNIT, SETTINGS):
                    shutil.copy(model / name, draft)
                trusted = with_revocations(read_file(model / TRUSTED), [self._admin / REVOKED])
                (draft / TRUSTED).write_bytes(trusted)
                (draft / SETTINGS).write_bytes(
                    for_machine(read_file(model / SETTINGS), before, machine)
                )
                private.put_folder_in_place(draft, self._folder / machine.name)
            finally:
                shutil.rmtree(draft, ignore_errors=True)
        except OSError as error:
            raise ConfigError(f"can't create {self._folder / machine.name}: {error}") from None
        return model.name

    def _delete_folder(self, name: str) -> str:
        """Deletes a node's generated files, but moves its certificate to `admin`, so that it can still be revoked."""
        folder, kept = self._folder / name, self._admin / f"removed-{name}.pem"
        pair = CertificateFolder(folder).pair(f"node-{name}")
        try:
            if pair.certificate.exists():
                os.replace(pair.certificate, kept)
            for file in (pair.key, folder / TRUSTED, folder / UNIT, folder / SETTINGS):
                file.unlink(missing_ok=True)
        except OSError as error:
            raise ConfigError(f"can't delete {error.filename}: {error.strerror}") from None
        with contextlib.suppress(OSError):
            folder.rmdir()
        return (
            f"Deleted the settings and key in {folder}. Its certificate is valid until "
            f"`coordctl cert revoke {shlex.quote(str(kept))}`."
        )

    def _context(self) -> dict[str, str]:
        context: dict[str, str] = json.loads(read_file(self._admin / CONTEXT))
        return context

    def _update_contexts(self, cluster: tuple[Member, ...]) -> Iterator[str]:
        """Updates the members' endpoints in the contexts. Other endpoints, such as a load balancer, are kept."""

        def endpoints(members: Sequence[Member]) -> list[str]:
            return [Machine("", _host(each.peer_address)).address(CLIENT_PORT) for each in members]

        context, known = self._context(), {*endpoints(self._listed()), *endpoints(cluster)}
        listed, needs_tls = without_schemes(context["endpoints"])
        before = [each.strip() for each in listed.split(",")]
        after = ",".join([*endpoints(cluster), *(each for each in before if each not in known)])
        if known.isdisjoint(before) or set(before) == set(after.split(",")):
            return
        if needs_tls:
            after = ",".join(f"https://{each}" for each in after.split(","))
        try:
            own, stored = find_context(str(self._admin.absolute())), ContextFile()
            copies = [
                name
                for name, each in stored.contexts.items()
                if all(each.get(field) == own.get(field) for field in ("endpoints", "ca_file"))
            ]
            for name in copies:
                stored.contexts[name]["endpoints"] = after
            if copies:
                stored.save()
                yield f"Updated the endpoints of your contexts {', '.join(copies)}."
        except (InvalidArgument, OSError) as error:
            yield f"warning: your contexts of `coordctl` may have the earlier endpoints: {error}"
        content = json.dumps(context | {"endpoints": after}, indent=2) + "\n"
        write_file(self._admin / CONTEXT, content.encode())
        yield f"Updated the endpoints in {self._admin / CONTEXT}."


def _host(address: str) -> str:
    return split_address(address)[0].lower()
