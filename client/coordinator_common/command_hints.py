"""Tells a user what to type instead of a command line that `coordctl` or `coordinator` does not understand.

The line may have a command or flag of `etcdctl`, `consul` or the other of our two programs, or a common slip.
docs/reference/counterparts.md is generated from `TABLE`.
"""

import contextlib
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any, NamedTuple

import click

NONE = "none: "
"""In `TABLE`, advice begins with this prefix if Coordinator has no equivalent of the command or flag."""

# fmt: off
TABLE: dict[str, dict[str, str]] = {
    "etcdctl": {
        "put, set, update": "`coordctl put KEY VALUE`",
        "get": "`coordctl get KEY`",
        "ls": "`coordctl ls PATH`",
        "del, rm": "`coordctl del KEY`",
        "rmdir": "`coordctl del PATH --prefix`",
        "mkdir, setdir, updatedir":
            "none: a folder is only a key prefix, so it exists as long as there are keys below it",
        "txn, mk": "`coordctl txn FILE`",
        "watch, exec-watch": "`coordctl watch KEY`",
        "lock, elect": "`coordctl lock NAME -- COMMAND`",
        "lease": "`coordctl session`",
        "lease grant": "`coordctl session open --ttl SECONDS`",
        "lease keep-alive": "`coordctl session open --keep`",
        "lease list, lease timetolive": "`coordctl session list`",
        "lease revoke": "`coordctl session close ID`",
        "endpoint, endpoint status, alarm, alarm list": "`coordctl status`",
        "endpoint health, cluster-health, check": "`coordctl doctor`",
        "endpoint hashkv": "`coordctl status --digest`",
        "alarm disarm":
            "none: an alarm ends when its cause is gone; to clear an alarm that a client raised through etcd's API, "
            "use `etcdctl alarm disarm`",
        "compaction, compact, defrag": "none: the nodes compact their history and files by themselves",
        "member": "`coordctl member`",
        "member update": "`coordctl member update-address MEMBER PEER_ADDRESS`",
        "move-leader": "`coordctl move-leader TARGET`",
        "snapshot, backup": "`coordctl snapshot save FILE`",
        "snapshot restore": "`coordinator restore FILE`",
        "snapshot status": "`coordinator inspect FILE`",
        "make-mirror": "`coordctl cp FROM TO --to-endpoints HOST:PORT`, or `coordinator export-etcd`",
        "migrate": "`coordinator import-etcd`",
        "downgrade": "`coordinator serve --hold-format` during an upgrade, so that nodes can still be downgraded",
        "auth": "`coordctl auth`",
        "user": "`coordctl user`",
        "user grant-role": "`coordctl user grant NAME ROLE`",
        "user revoke-role": "`coordctl user revoke NAME ROLE`",
        "role": "`coordctl role`",
        "role grant-permission": "`coordctl role grant NAME ACCESS KEY`",
        "role revoke-permission": "`coordctl role revoke NAME ACCESS KEY`",
        "version": "`coordctl --version` or `coordinator --version`",
        "help": "`coordctl --help` or `coordinator --help`",
        "completion":
            "`_COORDCTL_COMPLETE=bash_source coordctl` for bash, or the same with `zsh_source` or `fish_source`",
        "put --lease": "`coordctl put --session ID`, or `coordctl put --ttl SECONDS`",
        "put --ignore-lease, put --ignore-value":
            "none: to keep the key's value or session (its lease), read it and pass it to `coordctl put`",
        "--prev-kv": "`coordctl put --prev`, `coordctl del --prev` or `coordctl watch --prev`",
        "--rev": "`coordctl get --revision NUMBER` or `coordctl watch --revision NUMBER`",
        "get --consistency": "`coordctl get --local`, for a read that may be stale",
        "get --print-value-only": "`coordctl get KEY`, which prints only the value",
        "get --count-only": "`coordctl du PREFIX`",
        "get --from-key": "`coordctl get PREFIX --prefix --after KEY`",
        "get --order, get --sort-by": "none: keys are listed in ascending order",
        "del --from-key": "`coordctl del PREFIX --prefix`",
        "role --from-key": "`coordctl role grant --range-end KEY`",
        "watch --progress-notify": "none: a watch prints only changes",
        "--interactive, -i":
            "none: `coordctl txn -` reads standard input, and commands prompt for passwords in a terminal",
        "user --new-user-password": "`coordctl user add NAME --password-file FILE`",
        "member --peer-urls": "`coordctl member add NAME PEER_ADDRESS`",
        "member --learner": "`coordctl member add NAME PEER_ADDRESS`, which always adds a learner",
        "--cluster": "`coordctl status`, which always queries all members",
        "--write-out, -w, --hex": "`coordctl --output json`",
        "--command-timeout, --dial-timeout": "`coordctl --timeout SECONDS`",
        "--password": "`coordctl --user NAME:PASSWORD`",
        "--discovery-srv, --discovery-srv-name, -d, --insecure-discovery": "`coordctl --endpoints HOST:PORT`",
        "--insecure-transport, --insecure-skip-tls-verify":
            "`coordctl --cacert FILE --server-name NAME` for TLS; certificate verification can't be turned off",
        "--keepalive-time, --keepalive-timeout": "none: the client checks its connections by itself",
        "--debug": "`coordctl doctor`",
    },
    "etcd": {
        "--listen-client-urls": "`coordinator serve --client-address HOST:PORT`",
        "--listen-peer-urls": "`coordinator serve --peer-address HOST:PORT`",
        "--advertise-client-urls": "`coordinator serve --advertised-client-address HOST:PORT`",
        "--initial-advertise-peer-urls": "`coordinator serve --advertised-peer-address HOST:PORT`",
        "--initial-cluster": "`coordinator serve --cluster MEMBERS`",
        "--initial-cluster-state": "`coordinator serve --join HOST:PORT`, which joins an existing cluster",
        "--initial-cluster-token": "`coordinator serve --cluster-token TEXT`",
    },
    "consul": {
        "kv": "`coordctl put`, `coordctl get`, `coordctl ls` and `coordctl del`",
        "kv put": "`coordctl put KEY VALUE`",
        "kv get": "`coordctl get KEY`",
        "kv delete": "`coordctl del KEY`",
        "kv export": "`coordctl export PREFIX FILE`",
        "kv import": "`coordctl import FILE`",
        "catalog, catalog services, services": "`coordctl services`",
        "catalog nodes": "`coordctl machine list`",
        "services register": "`coordctl register NAME --address HOST --port PORT`",
        "services deregister": "`coordctl deregister SERVICE INSTANCE`",
        "maint": "`coordctl maintenance SERVICE INSTANCE`, or `coordctl machine drain MACHINE`",
        "event": "`coordctl publish CHANNEL MESSAGE`",
        "agent": "`coordinator agent` for a client agent, or `coordinator serve` for a server",
        "validate": "`coordinator agent --validate`",
        "reload": "`kill -HUP` with the process id of `coordinator agent`",
        "members, operator, operator raft list-peers": "`coordctl members`",
        "join": "`coordctl member add NAME PEER_ADDRESS`, and then `coordinator serve --join HOST:PORT`",
        "leave, force-leave, operator raft remove-peer": "`coordctl member remove MEMBER`",
        "operator raft transfer-leader": "`coordctl move-leader TARGET`",
        "operator usage": "`coordctl top`",
        "info": "`coordctl status`",
        "debug, troubleshoot, operator autopilot": "`coordctl doctor`",
        "monitor": "the log on a node's standard error, or `coordinator cluster logs N` for a local cluster",
        "snapshot inspect, snapshot decode": "`coordinator inspect FILE`",
        "acl, acl policy, acl role": "`coordctl role`",
        "acl bootstrap": "`coordctl user add root`, and then `coordctl auth enable`",
        "acl token": "`coordctl token`",
        "login": "`coordctl login NAME`",
        "logout": "`coordctl logout`",
        "tls, keygen, keyring": "`coordinator certs`",
        "tls ca": "`coordinator certs ca DIR`",
        "tls cert": "`coordinator certs node DIR NAME HOST`, or `coordinator certs user DIR NAME`",
        "connect, intention, resource, config read, config write, config delete":
            "none: there is no service mesh; `coordctl config` is for the settings of applications",
        "catalog datacenters, peering, rtt": "none: a cluster is one datacenter",
        "exec": "none: nodes and agents don't support remote execution of commands",
        "agent -dev": "`coordinator serve` for one node, or `coordinator cluster start` for three",
        "agent -server": "`coordinator serve`",
        "serve -dev, serve -server, serve -bootstrap, serve -ui":
            "`coordinator serve`, which runs a cluster of one node with a dashboard",
        "serve -bootstrap-expect, serve -retry-join": "`coordinator serve --cluster MEMBERS`",
        "serve -bind, serve -client": "`coordinator serve --peer-address HOST:PORT --client-address HOST:PORT`",
        "-recurse": "`coordctl get PREFIX --prefix` or `coordctl del PREFIX --prefix`",
        "get -keys, get -separator": "`coordctl ls PATH`",
        "-detailed, -format, get -base64": "`coordctl --output json`",
        "put -base64": "`coordctl put KEY -`, which reads any bytes from standard input",
        "-cas, -modify-index": "`coordctl txn FILE`",
        "put -acquire, put -release": "`coordctl lock NAME -- COMMAND`",
        "put -flags": "none: to set the flags of a key, run `consul kv put` against the cluster",
        "lock -try": "`coordctl lock --timeout SECONDS`",
        "lock -n": "none: for a lock with several holders, use a semaphore of the Python client",
        "lock -child-exit-code, lock -pass-stdin, lock -shell, lock -name, lock -monitor-retry, lock -verbose":
            "`coordctl lock NAME -- COMMAND`, which runs COMMAND without a shell, passes standard input to it, "
            "and returns its exit code",
        "watch -type, watch -key, watch -prefix, watch -shell":
            "`coordctl watch KEY`, `coordctl watch PREFIX --prefix` or `coordctl services NAME --watch`",
        "watch -service, watch -passingonly, watch -state, watch -tag": "`coordctl services NAME --watch`",
        "watch -name": "`coordctl subscribe CHANNEL`",
        "register -name": "`coordctl register NAME`",
        "register -meta": "`coordctl register --metadata NAME=VALUE`",
        "-reason": "`coordctl maintenance --note TEXT`",
        "-disable": "`coordctl maintenance --off`",
        "services -node": "`coordctl machine show MACHINE`",
        "services -tags, services -node-meta": "`coordctl services NAME --output json`",
        "members -status": "`coordctl status`",
        "-http-addr": "`coordctl --endpoints HOST:PORT`",
        "-token, -token-file": "`coordctl --token SECRET` or `coordctl --token-file FILE`",
        "-ca-file, -ca-path": "`coordctl --cacert FILE`",
        "-client-cert, -client-key": "`coordctl --cert FILE --key FILE`",
        "-tls-server-name": "`coordctl --server-name NAME`",
        "-stale": "`coordctl get --local`",
        "-datacenter, -wan": "`coordctl --context NAME`, which chooses a cluster",
        "-namespace, -partition, -segment": "none: use key prefixes and roles to keep teams apart",
    },
}
"""Maps the commands and flags of each etcd or Consul program to their equivalents in Coordinator.

An entry such as `put --lease` applies only to the command `put`. An entry such as `--rev` applies to all commands.
"""
# fmt: on

COMMANDS = {
    "coordctl": "access audit auth cert channels config context cp del deregister diff dismiss doctor drain du edit "
    "export flag get history import lock locks login logout ls machine maintenance member members move-leader mv "
    "proxies publish put quota register role services session snapshot status subscribe subscribers token top txn "
    "undo upgrade user watch webhook xds",
    "coordinator": "agent bridge-consul bridge-eureka certs cluster export-consul export-etcd export-zookeeper "
    "force-new-cluster import-consul import-etcd import-zookeeper init inspect regain-root restore salvage serve "
    "setup systemd",
}
"""The commands of both programs. They are listed here because `coordctl` is also installed without `coordinator`."""
_STARTING = (
    "`coordinator serve` runs one node, and `coordinator cluster start` three on this machine."
)
GUESSES = {
    "start": _STARTING,
    "run": _STARTING,
    "stop": "`coordinator cluster stop` ends the nodes that `coordinator cluster` has started. Ctrl-C or SIGTERM ends "
    "`coordinator serve`.",
    "status": "`coordctl status` shows the members of any cluster, and `coordinator cluster status` the nodes that "
    "`coordinator cluster` has started. `coordinator serve` runs a node.",
}
"""What to type instead of the commands that new users expect."""
ADDRESS_GUESSES = ("--port", "--host", "--bind", "--listen", "--server", "--url")
"""The options with which new users expect to give an address."""


class Hint(NamedTuple):
    """An etcd or Consul command or flag from `TABLE`, with its equivalent in Coordinator."""

    program: str
    command: tuple[str, ...]
    flag: str
    counterpart: str

    def __str__(self) -> str:
        typed = " ".join(filter(None, (*self.command, self.flag)))
        if self.counterpart.startswith(NONE):
            why = self.counterpart.removeprefix(NONE)
            return f"{self.program}'s `{typed}` has no counterpart: {why}."
        return f"Instead of {self.program}'s `{typed}`, use {self.counterpart}."


def hints() -> Iterator[Hint]:
    """Yields all commands and flags of the table."""
    for program, rows in TABLE.items():
        for typed, counterpart in rows.items():
            for words in map(str.split, typed.split(", ")):
                flag = words.pop() if words[-1].startswith("-") else ""
                yield Hint(program, tuple(words), flag, counterpart)


def for_flag(flag: str, words: Sequence[str]) -> Hint | None:
    """Returns the table's row for a flag in the command line `words`. As in Consul, one or two dashes are accepted."""
    found = (
        each
        for each in hints()
        if each.flag and each.flag.lstrip("-") == flag.lstrip("-") and set(each.command) <= {*words}
    )
    return next(found, None)


def _for_command(words: Sequence[str], known: int) -> Hint | None:
    """Returns the row of `TABLE` whose command matches the most words at the start of `words`, or None.

    The first `known` words are a command of `coordctl` or `coordinator`, so a match must have more words.
    """
    found = (
        each
        for each in hints()
        if not each.flag
        and known < len(each.command)
        and each.command == (*words[: len(each.command)],)
    )
    return max(found, key=lambda each: len(each.command), default=None)


def _options_of(context: click.Context) -> set[str]:
    return {name for each in context.command.get_params(context) for name in each.opts}


def _for_unknown_command(word: str, group: click.Group, root: click.Context) -> str:
    """Returns a hint for a first word that is a command of the other program or in `GUESSES`, or an empty text."""
    own = group.list_commands(root)
    owner = next((program for program, names in COMMANDS.items() if word in names.split()), None)
    if word in own or not (owner or word in GUESSES):
        return ""
    advice = GUESSES.get(word, f"It belongs to the other program: use `{owner} {word}`.")
    if similar := [name for name in own if name.startswith(word) or name == word.rstrip("s")]:
        advice += f" This program has {', '.join(similar)}."
    return f"No such command {word!r}. {advice}"


def _answers(error: click.UsageError, failed: click.Context, arguments: Sequence[str]) -> list[str]:
    """Returns a hint on what to type instead, for each command or flag of another program in the command line."""
    root, words = failed.find_root(), list(takewhile(lambda word: word != "--", arguments))
    while words and words[0].partition("=")[0] in _options_of(root):
        del words[: 1 if "=" in words[0] else 2]
    assert isinstance(root.command, click.Group)
    ours = _for_unknown_command(words[0], root.command, root) if words else ""
    known = len(failed.command_path.split()) - len(root.command_path.split())
    if ours or (words and words[0] in root.command.list_commands(root)):
        known = max(known, 1)
    command = _for_command(words, known) or ours
    found = [str(command)] if command else []
    if command or isinstance(error.__cause__ or error, click.NoSuchOption):
        own = _options_of(failed)
        for flag in (word.partition("=")[0] for word in words if word.startswith("-")):
            if flag not in own and (hint := for_flag(flag, words)):
                found.append(str(hint))
            elif f"-{flag}" in own:
                found.append(f"Instead of `{flag}`, use `-{flag}`.")
    return list(dict.fromkeys(found))


def _with_next_step(error: click.UsageError, failed: click.Context) -> list[str]:
    """Returns click's message and the next step, if the error is a common slip. Click tells some only by their text."""
    said, cause, step = error.format_message(), error.__cause__ or error, ""
    if said.startswith("Got unexpected extra argument"):
        step = 'Put quotes around a value that has spaces or a *, as in "hello world".'
        if not any(isinstance(each, click.Argument) for each in failed.command.params):
            step = f"This command takes only options. {step}"
    elif said.startswith("No such command") and isinstance(failed.command, click.Group):
        if failed.parent:
            step = f"The commands are {', '.join(failed.command.list_commands(failed))}."
    elif isinstance(error, click.BadParameter) and error.param and "not a valid float" in said:
        unit = (error.param.metavar or "seconds").lower()
        step = f"Give a number of {unit} without a unit, as in `{error.param.opts[0]} 10`."
    elif isinstance(cause, click.NoSuchOption) and cause.option_name in ADDRESS_GUESSES:
        ports = ["--base-port PORT"] if cause.option_name == "--port" else []
        usages = *ports, "--client-address HOST:PORT", "--address HOST", "--endpoints HOST:PORT"
        if usage := next((each for each in usages if each.split()[0] in _options_of(failed)), ""):
            return [f"No such option {cause.option_name!r}. Use `{usage}`."]
    return [said, step] if step else []


class GroupWithHints(click.Group):
    """A click group that adds the hints of this module to its usage errors."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[__name__] = tuple(args)
        with _answering(ctx):
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        with _answering(ctx):
            return super().invoke(ctx)


@contextlib.contextmanager
def _answering(root: click.Context) -> Iterator[None]:
    try:
        yield
    except click.UsageError as error:
        failed = error.ctx or root
        if found := _answers(error, failed, root.meta[__name__]) or _with_next_step(error, failed):
            raise click.UsageError("\n".join(found), error.ctx) from error
        raise
