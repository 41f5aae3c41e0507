"""Keeps an empty argument, as from an unset shell variable, from turning a command on the wrong folder or cluster.

If an empty argument stands for the current folder or a stored context, a command that deletes refuses it, and a command
that writes warns. A command that only reads accepts it. tests/unit/cli/test_empty_arguments.py has all arguments.
"""

import enum
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import click

from coordinator_common.printing import visible


class Effect(enum.Enum):
    """The worst that a command line can do to files or to a cluster."""

    READS = enum.auto()
    WRITES = enum.auto()
    DELETES = enum.auto()


EffectOf = Callable[[Mapping[str, Any]], Effect]
"""Returns the effect of a command line from the values of its parameters."""


def report_empty(argument: str, fallback: str, effect: Effect) -> None:
    """Raises click.UsageError or warns, because `argument` is empty and so stands for `fallback`."""
    context = click.get_current_context()
    if context.resilient_parsing:  # The shell is completing the command line.
        return
    if effect is Effect.DELETES:
        refusal = (
            f"{argument} is empty, so nothing was changed. Is a shell variable unset? If you mean {fallback}, "
            "name it."
        )
        raise click.UsageError(visible(refusal), context)
    if effect is Effect.WRITES:
        program = context.find_root().info_name
        click.echo(visible(f"{program}: warning: {argument} is empty; using {fallback}"), err=True)


class Folder(click.Path):
    """The type of an argument that names a folder, for a command that may write or delete."""

    def __init__(self, effect: Effect | EffectOf, **settings: Any) -> None:
        """If `effect` is a function, the parameters that it reads need `is_eager`, so that click parses them first."""
        super().__init__(**{"path_type": Path, **settings})
        self._effect = effect

    def convert(
        self,
        value: str | os.PathLike[str],
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> Any:
        if value == "" and param is not None and ctx is not None:
            effect = self._effect if isinstance(self._effect, Effect) else self._effect(ctx.params)
            is_option = isinstance(param, click.Option)
            name = param.opts[0] if is_option else param.human_readable_name.partition("...")[0]
            report_empty(name, "the current folder (.)", effect)
        return super().convert(value, param, ctx)
