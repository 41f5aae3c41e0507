from __future__ import annotations

import subprocess
import sys
from collections import Counter

import click
import pytest

from coordctl.commands import root
from coordinator.cli import main
from coordinator.version import BUILD
from tests.unit.cli.conftest import Coordctl


@pytest.mark.ci
def test_all_commands_exist_and_have_help(coordctl: Coordctl) -> None:
    promised = (
        "put get ls del watch txn session lock register services status members member move-leader"
        " snapshot drain maintenance deregister proxies history config flag login logout user role auth audit"
        " export import cp mv diff"
        " du edit undo dismiss"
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


def contexts(command, name, parent=None):
    """Yields a context for a command, and for each command below it."""
    context = click.Context(command, parent, name, **command.context_settings)
    yield context
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            yield from contexts(command.get_command(context, each), each, context)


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
