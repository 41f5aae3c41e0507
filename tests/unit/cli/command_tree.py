"""Walks through all commands of a program."""

import click


def contexts(command, name, parent=None):
    """Yields a context for a command, and for each command below it."""
    context = click.Context(command, parent, name, **command.context_settings)
    yield context
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            yield from contexts(command.get_command(context, each), each, context)
