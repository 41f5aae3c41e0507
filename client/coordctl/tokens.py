"""The command `token`, which creates, lists and revokes tokens."""

from typing import Any, BinaryIO

import click

from coordctl import arguments, output
from coordctl.accounts import report
from coordctl.options import connected, options
from coordctl.passwords import read_password
from coordinator_client import ApiToken
from coordinator_common.empty_arguments import MayBeEmpty


@click.group(short_help="Creates and revokes API tokens.")
def token() -> None:
    """Creates and revokes long-lived API tokens, which programs send instead of logging in."""


@token.command("create", short_help="Creates a token that acts as a user, and prints its secret.")
@click.argument("name", metavar="USER", type=arguments.text)
@click.option(
    "--description",
    type=MayBeEmpty(arguments.text),
    default="",
    help="A description of the token's purpose.",
)
@click.option(
    "--secret-file",
    type=click.File("rb"),
    help="Read the token's secret from this file instead of generating it. This lets programs keep a secret that "
    "they already use. Use - for standard input.",
)
def create_token(name: str, description: str, secret_file: BinaryIO | None) -> None:
    """Creates a token that acts as a user, and prints its secret, which can't be shown again."""
    secret = None if secret_file is None else read_password(secret_file, "Secret")
    created = connected().create_api_token(name, description=description, secret=secret)
    report(created.secret, **_json(created), secret=created.secret)


@token.command("list")
def list_tokens() -> None:
    """Lists all tokens, without their secrets."""
    found = [_json(each) for each in connected().api_tokens()]
    columns = ("id", "user", "created", "description")
    options().printer.listing("tokens", found, columns, ([*each.values()] for each in found))


@token.command("revoke")
@click.argument("id", type=arguments.text)
def revoke_token(id: str) -> None:
    """Revokes a token by the id that `token list` shows. Pending requests that use the token are ended."""
    connected().revoke_api_token(id)
    report(f"revoked token {id}", id=id)


def _json(found: ApiToken) -> dict[str, Any]:
    created = output.time(found.created)
    return {
        "id": found.id,
        "user": found.user,
        "created": created,
        "description": found.description,
    }
