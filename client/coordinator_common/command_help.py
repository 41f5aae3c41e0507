"""Lists the commands of `coordctl` and `coordinator` by task in their help."""

import sys
from collections.abc import Iterable, Mapping
from typing import ClassVar

import click


class GroupByTask(click.Group):
    """A command group whose help lists the commands under headings."""

    tasks: ClassVar[Mapping[str, Iterable[str]]]
    """The names of the commands under each heading, in the order of the help."""

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, self.list_commands(ctx)))
        # Keep click's usual heading "Commands", because programs that parse the help look for the commands below it.
        formatter.write_paragraph()
        formatter.write_heading("Commands")
        for heading, names in self.tasks.items():
            # Pass no length limit, so that a narrow terminal wraps the descriptions instead of truncating them.
            rows = [
                (name.ljust(width), command.get_short_help_str(sys.maxsize))
                for name in names
                if (command := self.get_command(ctx, name))
            ]
            with formatter.section(heading):
                formatter.write_dl(rows)
