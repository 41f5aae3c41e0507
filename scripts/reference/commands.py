"""Describes `coordctl` and `coordinator` by their help texts."""

import re
from collections.abc import Iterator

import click

from coordctl.commands import root
from coordctl.connection_help import ConnectionOption, listed_names
from coordinator.cli import main
from coordinator_common.command_hints import TABLE
from scripts.reference.markdown import inline, listing, paragraphs, table
from scripts.reference.settings import SETTINGS


def describe_coordctl() -> Iterator[str]:
    """Yields the paragraphs about the client's command."""
    return _describe_program(root, "coordctl")


def describe_coordinator() -> Iterator[str]:
    """Yields the paragraphs about the server's command."""
    return _describe_program(main, "coordinator")


def describe_counterparts() -> Iterator[str]:
    """Yields the paragraphs about the commands and flags of other programs."""
    for program, rows in TABLE.items():
        yield f"## {program}"
        yield table(
            ("command or flag", "counterpart"),
            (
                (", ".join(f"`{each}`" for each in typed.split(", ")), counterpart)
                for typed, counterpart in rows.items()
            ),
        )


def _describe_program(program: click.Group, name: str) -> Iterator[str]:
    context = click.Context(program, info_name=name)
    shared = _options(context)
    yield "## Global options"
    yield table(("option", "meaning"), shared)
    yield "## Commands"
    yield table(
        ("command", "purpose"),
        (
            (f"[`{child.info_name}`](#{child.command_path.replace(' ', '-')})", _summary(child))
            for child in _children(context)
        ),
    )
    migrations = [_options(child) for child in _children(context) if _is_migration(child)]
    common = [
        row for rows in migrations[:1] for row in rows if all(row in each for each in migrations)
    ]
    for child in _children(context):
        if _is_migration(child):
            yield from _describe_command(child, 2, shared + common)
            yield "See also [the options of all imports and exports](#options-of-all-imports-and-exports)."
        else:
            yield from _describe_command(child, 2, shared)
    if common:
        yield "## Options of all imports and exports"
        yield table(("option", "meaning"), (row for row in common if row not in shared))


def _is_migration(context: click.Context) -> bool:
    """Returns whether a command copies data from or to another system."""
    return context.command_path.startswith(("coordinator import-", "coordinator export-"))


def _describe_command(
    context: click.Context, level: int, shared: list[tuple[str, str]]
) -> Iterator[str]:
    command = context.command
    yield f"{'#' * level} {context.command_path}"
    if not isinstance(command, click.Group):
        yield listing(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    yield paragraphs(command.help)
    rows = [row for row in _options(context) if row not in shared]
    if context.command_path == "coordinator serve":
        flags = {setting.flag for setting in SETTINGS}
        rows = [row for row in rows if row[0].strip("`").split()[0] not in flags]
        yield "Each [general setting](settings.md#general) is also an option, such as `--data-dir` for `data_dir`."
    yield table(("option", "meaning"), rows)
    if command.epilog != listed_names(command):
        yield paragraphs(command.epilog)
    for child in _children(context):
        yield from _describe_command(child, level + 1, shared)


def _children(context: click.Context) -> Iterator[click.Context]:
    group = context.command
    if isinstance(group, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            if command is not None and not command.hidden:
                yield click.Context(command, info_name=name, parent=context)


def _summary(context: click.Context) -> str:
    return re.split(r"(?<=\.)\s", inline(context.command.help or ""))[0]


def _options(context: click.Context) -> list[tuple[str, str]]:
    options = (one for one in context.command.params if isinstance(one, click.Option))
    records = (
        one.explanation(context)
        if isinstance(one, ConnectionOption)
        else one.get_help_record(context)
        for one in options
    )
    return [(f"`{names}`", inline(_notes(text))) for names, text in filter(None, records)]


def _in_words(note: str) -> str:
    """Spells out click's notation for a range of numbers, such as `x>=1`."""
    note = re.sub(r"^(\S+)<=x<=", r"the value must be from \1 to ", note)
    note = re.sub(r"^x>=", "the value must be at least ", note)
    return re.sub(r"^x>", "the value must be greater than ", note)


def _notes(text: str) -> str:
    """Turns what click appends in brackets, such as `[default: 3]`, into sentences."""

    def sentence(note: re.Match[str]) -> str:
        parts = map(_in_words, note[1].split("; "))
        return " " + " ".join(f"{part[0].upper()}{part[1:]}." for part in parts)

    return re.sub(r"(?:^|  )\[([^]]+)\]", sentence, text)
