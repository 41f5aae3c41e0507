import subprocess
import sys
from collections import Counter

import click
import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from coordctl.commands import root
from coordctl.connection_help import ConnectionOption
from coordinator.cli import main
from coordinator.version import BUILD
from tests.unit.cli.command_tree import contexts
from tests.unit.cli.conftest import Coordctl


@pytest.mark.ci
def test_all_commands_exist_and_have_help(coordctl: Coordctl) -> None:
    promised = (
        "put get ls del watch txn session lock locks register services status members member move-leader"
        " snapshot drain maintenance deregister proxies history config flag login logout user role auth audit"
        " export import cp mv diff"
        " du edit undo dismiss access"
        " publish subscribe channels webhook quota top token cert context upgrade doctor machine subscribers xds"
    )
    assert set(root.commands) == set(promised.split())
    for name in root.commands:
        assert "--help" in coordctl.run(name, "--help").stdout
    assert BUILD in coordctl.run("--version").stdout


@pytest.mark.ci
@pytest.mark.parametrize("missing", ["click", "rich"])
def test_missing_dependencies_are_named(missing: str) -> None:
    code = (
        f"import sys; sys.modules[{missing!r}] = None;"
        " from coordinator_client.cli import main; main()"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert missing in done.stderr
    assert f"pip install {missing}" in done.stderr


@pytest.mark.parametrize(("program", "name"), [(root, "coordctl"), (main, "coordinator")])
def test_no_command_defines_an_option_twice(program, name) -> None:
    found = list(contexts(program, name))
    assert any(context.command_path.count(" ") == 2 for context in found)
    twice = []
    for context in found:
        parameters = context.command.params
        flags = Counter(flag for each in parameters for flag in (*each.opts, *each.secondary_opts))
        flags.update(context.help_option_names)
        names = Counter(each.name for each in parameters)
        twice += [
            (context.command_path, key) for key, count in (flags | names).items() if count > 1
        ]
    assert twice == []


def listed(context) -> dict[str, list[str]]:
    """Returns the lines about commands in the help at 80 columns, by their heading."""
    formatter = click.HelpFormatter(width=78)  # click leaves two columns free.
    context.command.format_commands(context, formatter)
    sections = (section.splitlines() for section in formatter.getvalue().split("\n\n"))
    return {heading: lines for heading, *lines in sections}


@pytest.mark.parametrize(("program", "name"), [(root, "coordctl"), (main, "coordinator")])
def test_help_has_one_whole_line_for_each_command(program, name) -> None:
    for context in contexts(program, name):
        if isinstance(group := context.command, click.Group):
            lines = [line for section in listed(context).values() for line in section]
            names = group.list_commands(context)
            shown = [each for each in names if not group.get_command(context, each).hidden]
            assert sorted(line.split()[0] for line in lines) == sorted(shown), lines
            cut = [line for line in lines if line.endswith("...") or not line.endswith(".")]
            assert not cut, f"give these commands of `{context.command_path}` a short_help"


def test_help_groups_the_commands_by_task() -> None:
    sections = listed(click.Context(root))
    assert next(iter(sections)) == "Commands:" and not sections.pop("Commands:")
    assert sections["Keys:"][0].split()[0] == "put"
    assert all(2 <= len(lines) <= 12 for lines in sections.values())


def test_the_server_lists_serve_and_cluster_first() -> None:
    names = [line.split()[0] for lines in listed(click.Context(main)).values() for line in lines]
    assert names[:2] == ["serve", "cluster"]


@pytest.mark.parametrize("guess", ["start", "run", "status"])
def test_guessed_commands_lead_to_serve_and_cluster(guess) -> None:
    done = CliRunner().invoke(main, [guess])
    assert done.exit_code == 2
    assert "`coordinator serve`" in done.stderr and "`coordinator cluster st" in done.stderr


def test_connection_options_are_explained_once_and_listed_elsewhere() -> None:
    explaining = []
    for context in contexts(root, "coordctl"):
        context.terminal_width = 78
        text = context.get_help()
        if "Private key of the client" in text:
            explaining.append(context.command_path)
        for option in context.command.params:
            if isinstance(option, ConnectionOption):
                assert option.opts[0] in text.split(), context.command_path
        if context.command_path == "coordctl get":
            assert len(text.splitlines()) < 24
        if context.command is root:
            assert text.splitlines().index("Commands:") < 20
    assert explaining == ["coordctl context"]


def test_connection_options_are_completed() -> None:
    shell = ShellComplete(root, {}, "coordctl", "_COMPLETE")
    for words in ([], ["get"], ["user", "add"]):
        assert [each.value for each in shell.get_completions(words, "--end")] == ["--endpoints"]


@pytest.mark.ci
@pytest.mark.parametrize("module", ["coordctl", "coordinator_client.cli"])
def test_coordctl_runs_as_a_module(module: str) -> None:
    assert BUILD in subprocess.check_output([sys.executable, "-m", module, "--version"], text=True)
