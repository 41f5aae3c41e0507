"""The help for the connection's options: `coordctl context --help` explains them, and all other help lists them."""

import textwrap

import click

HEADING = "Connection options (`coordctl context --help` explains them):"
WIDTH = 74


class ConnectionOption(click.Option):
    """An option without a row in its command's help. Unlike a hidden option, shells complete it."""

    def get_help_record(self, ctx: click.Context) -> None:
        return None

    def explanation(self, context: click.Context) -> tuple[str, str]:
        """Returns the row that explains the option."""
        row = super().get_help_record(context)
        assert row is not None
        return row


def listed_names(command: click.Command) -> str:
    """Returns a paragraph of help with the names of a command's connection options; empty if it has none."""
    names = [each.opts[0] for each in command.params if isinstance(each, ConnectionOption)]
    lines = textwrap.wrap(" ".join(names), WIDTH, break_on_hyphens=False)
    # click does not wrap a paragraph that begins with \b. It would break the names at their hyphens.
    return "\n  ".join([f"\b\n{HEADING}", *lines]) if names else ""


def list_names(command: click.Command) -> None:
    """Ends the help of a command, and of all commands below it, with the names of the connection options."""
    command.epilog = listed_names(command) or None
    for each in command.commands.values() if isinstance(command, click.Group) else ():
        list_names(each)


class ExplainingGroup(click.Group):
    """A group whose help ends with the explanation of the program's connection options."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        options = ctx.find_root().command.params
        rows = [each.explanation(ctx) for each in options if isinstance(each, ConnectionOption)]
        with formatter.section("Connection options, before or after the name of any command"):
            formatter.write_dl(rows)
