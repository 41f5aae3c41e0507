"""Reads passwords from the terminal or a file, so that they appear neither on a command line nor in a message."""

import sys
from typing import BinaryIO

import click

from coordctl import arguments
from coordinator_common.configuration.text import InvalidDocument, first_line

password_file = click.option(
    "--password-file",
    type=click.File("rb"),
    metavar="FILE",
    help="Read the password from this file, or from standard input if FILE is -.  [default: ask for it]",
)


def read_password(file: BinaryIO | None, question: str, *, new: bool = False) -> str:
    """Returns the first line of `file` as a password. Without a file, it prompts or reads standard input.

    With `new`, a terminal prompts twice, because a typo would otherwise go unnoticed.
    """
    if file is None and sys.stdin.isatty():
        typed: str = click.prompt(question, hide_input=True, confirmation_prompt=new, err=True)
        return typed
    return read_secret(file or sys.stdin.buffer, "password")


def read_secret(source: BinaryIO, what: str) -> str:
    """Returns the first line of a file, which must not be empty."""
    try:
        secret = first_line(source)
    except InvalidDocument as error:
        raise click.UsageError(f"{arguments.name_of(source)}: {error}") from None
    if not secret:
        raise click.UsageError(f"the {what} is missing: the first line is empty")
    return secret
