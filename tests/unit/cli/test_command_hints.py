"""For commands and flags of `etcdctl` and `consul`, coordctl suggests its real equivalent, never a similar name."""

import re

import click
import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator.cli import main
from coordinator_common.command_hints import COMMANDS as OWN_COMMANDS
from coordinator_common.command_hints import TABLE, hints

PROGRAMS = {"coordctl": root, "coordinator": main}

# From the help texts of etcdctl 3.4, with both of its APIs, and of Consul 1.7, and from a later Consul's source.
COMMANDS = """
    alarm disarm, alarm list, check datascale, check perf, compaction, completion bash, defrag, elect, endpoint hashkv,
    endpoint health, endpoint status, help, lease grant, lease keep-alive, lease list, lease revoke, lease timetolive,
    make-mirror, member update, migrate, role grant-permission, role revoke-permission, snapshot restore,
    snapshot status, user grant-role, user revoke-role, version, backup, cluster-health, mk, mkdir, rm, rmdir, set,
    setdir, update, updatedir, exec-watch, acl bootstrap, acl auth-method, acl policy create, acl token list,
    catalog datacenters, catalog nodes, catalog services, config delete, config read, config write, connect envoy,
    debug, event, exec, force-leave, info, intention, join, keygen, keyring, kv delete, kv export, kv get, kv import,
    kv put, leave, maint, monitor, operator autopilot, operator raft list-peers, operator raft remove-peer, peering,
    reload, resource, rtt, services register web.json, services deregister web.json, snapshot decode,
    snapshot inspect, tls ca create, tls cert create, troubleshoot, validate
"""
SAME_COMMANDS = "auth del get lock login logout member members move-leader put role services snapshot txn user watch"
FLAGS = {
    "": "--command-timeout --debug --dial-timeout -d --discovery-srv --discovery-srv-name --hex --insecure-discovery "
    "--insecure-skip-tls-verify --insecure-transport --keepalive-time --keepalive-timeout --password -w --write-out "
    "-ca-file -ca-path -client-cert -client-key -datacenter -http-addr -stale -tls-server-name -token -token-file",
    "get": "--consistency --count-only --from-key --order --print-value-only --rev --sort-by -w "
    "-base64 -detailed -keys -namespace -recurse -separator",
    "put": "--ignore-lease --ignore-value --lease --prev-kv "
    "-acquire -base64 -cas -flags -modify-index -release -session",
    "del": "--from-key --prev-kv -cas -modify-index -recurse",
    "watch": "-i --interactive --prev-kv --rev -key -name -passingonly -prefix -service -shell -state -tag -type",
    "lock": "-child-exit-code -monitor-retry -n -name -pass-stdin -shell -timeout -try -verbose",
    "txn": "-i --interactive",
    "member add": "--learner --peer-urls",
    "members": "-detailed -segment -status -wan",
    "user add": "--interactive --new-user-password",
    "role grant": "--from-key",
    "register": "-address -id -meta -name -port -tag",
    "services": "-node -node-meta -tags",
}
ANSWER = re.compile(r"Error: (Instead of |\w+'s `.*` has no counterpart: |.* the other program: )")


def answer(program: str, typed: str) -> str:
    done = CliRunner().invoke(PROGRAMS[program], typed.split(), prog_name=program)
    assert done.exit_code == 2, typed
    return done.stderr


@pytest.fixture(autouse=True)
def no_connections(coordctl) -> None:
    """Ensures that a command that is accepted by mistake reaches no server."""


@pytest.mark.ci
def test_every_command_and_flag_is_answered() -> None:
    cases = [(program, each) for program in PROGRAMS for each in COMMANDS.split(",")]
    cases += [("coordinator", each) for each in SAME_COMMANDS.split()]
    cases += [("coordctl", f"{cmd} {flag}") for cmd in FLAGS for flag in FLAGS[cmd].split()]
    for program, typed in cases:
        said = answer(program, typed)
        assert ANSWER.search(said) and "mean" not in said, (program, typed, said)


@pytest.mark.parametrize(
    ("program", "typed", "said"),
    [
        ("coordctl", "--timeout 1 -o json set /a b", "`set`, use `coordctl put KEY VALUE`"),
        ("coordctl", "--timeout=1 put /a b --lease=12", "`coordctl put --session ID`"),
        ("coordctl", "kv get -recurse a", "`coordctl get KEY`.\nInstead of consul's `-recurse`"),
        ("coordctl", "register web -port=80", "Instead of `-port`, use `--port`."),
        ("coordctl", "agent -dev", "`coordinator cluster start`"),
        ("coordinator", "agent -dev", "`coordinator cluster start`"),
        ("coordinator", "agent -server -bootstrap-expect=3", "use `coordinator serve`"),
        ("coordinator", "serve -dev", "a cluster of one"),
        ("coordinator", "serve --listen-peer-urls x", "`coordinator serve --peer-address"),
        ("coordctl", "put /a -5", "Put -- before"),
        ("coordctl", "put /a b -- -recurse", "unexpected extra argument"),
        ("coordctl", "get /a --prefx", "--prefix"),
        ("coordctl", "lease", "`coordctl session`"),
        ("coordctl", "put", "Missing argument"),
        ("coordctl", "put /greeting hello world", "(world)\nPut quotes around"),
        ("coordctl", "members all", "takes only options"),
        ("coordctl", "cluster stop", "use `coordinator cluster`."),
        ("coordctl", "certs", "use `coordinator certs`. This program has cert."),
        ("coordinator", "get /a", "use `coordctl get`."),
        ("coordinator", "snapshot restore", "`coordinator restore FILE`"),
        ("coordinator", "stop", "`coordinator cluster stop`"),
        ("coordctl", "session show", "The commands are close, list, open."),
        ("coordctl", "put /a 1 --ttl 10s", "seconds without a unit, as in `--ttl 10`"),
        ("coordctl", "--timeout 1m get /a", "seconds without a unit, as in `--timeout 10`"),
        ("coordctl", "flag list --stale 3d", "number of days"),
        ("coordinator", "serve --port 1", "`--client-address HOST:PORT`"),
        ("coordinator", "serve --bind=x", "--client-address HOST:PORT`"),
        ("coordctl", "put /a 1 --host x", "`--endpoints HOST:PORT`"),
        ("coordctl", "register web --host x", "`--address HOST`"),
    ],
)
def test_answers(program, typed, said) -> None:
    assert said in answer(program, typed)


def test_each_program_knows_the_commands_of_the_other() -> None:
    for name, program in PROGRAMS.items():
        assert OWN_COMMANDS[name].split() == sorted(program.list_commands(click.Context(program)))


def test_every_counterpart_exists() -> None:
    texts = [text for rows in TABLE.values() for text in rows.values()]
    lines = re.findall(r"`(coordctl|coordinator) ([^`]*)`", " ".join(texts))
    assert len(lines) > 100
    for program, line in lines:
        context, words = (
            click.Context(PROGRAMS[program], help_option_names=["--help"]),
            line.split(),
        )
        while isinstance(group := context.command, click.Group) and words and words[0][0] != "-":
            command = group.get_command(context, words.pop(0))
            assert command is not None, line
            context = click.Context(command, context)
        options = {name for each in context.command.get_params(context) for name in each.opts}
        assert {word for word in words if re.match(r"--\w", word)} <= options, line


def test_no_row_hides_another() -> None:
    typed = [(each.command, each.flag.lstrip("-")) for each in hints()]
    assert len(typed) == len(set(typed))
