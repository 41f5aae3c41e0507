"""Reads passwords from the terminal or a file, so that they appear neither on a command line nor in a message."""

import codecs
import sys
from typing import BinaryIO

import click

from coordinator_common.configuration.text import InvalidDocument, decode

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
    source = file or sys.stdin.buffer
    content = source.readline()
    if b"\0" in content or content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        # Read the rest too, because in UTF-16 the byte 0x0A does not reliably mark the end of a line.
        content += source.read()
    try:
        password = decode(content).partition("\n")[0]
    except InvalidDocument:
        # Hide the original error, whose message would reveal a byte of the password.
        raise click.UsageError("the password is not UTF-8") from None
    if not password:
        raise click.UsageError("the password is missing: the first line is empty")
    return password
