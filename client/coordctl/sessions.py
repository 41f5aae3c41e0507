"""Commands on sessions: open, list, close."""

from functools import partial

import click

from coordctl import arguments, output, secrets
from coordctl.options import (
    LOCAL_HELP,
    connected,
    fail,
    options,
)
from coordctl.readable import lacks_root, report_partial
from coordctl.service_names import ServiceNames, service_names
from coordctl.signals import wait_for_signal
from coordinator_client import Session, SessionRecord
from coordinator_common import standard_streams, validation

WITHOUT_TTL_S = 100 * 365 * 86_400
"""The TTL that the cluster stores for a session that a Consul client opened without a TTL."""


@click.group()
def session() -> None:
    """Opens, lists and closes sessions.

    A session is a lease that expires unless its client keeps it alive. When a session ends, the keys that belong to it
    are deleted.
    """


@session.command("open")
@click.option(
    "--ttl",
    type=float,
    default=60.0,
    show_default=True,
    help="Seconds until the session ends if it gets no keep-alive.",
)
@click.option(
    "--grace",
    type=float,
    help="End the session this many seconds after coordctl's connection to the cluster is lost, even if --ttl has not "
    "expired.",
)
@click.option(
    "--metadata",
    type=arguments.text,
    multiple=True,
    callback=arguments.pairs,
    metavar="NAME=VALUE",
    help="A metadata entry that describes the session in `session list`.",
)
@click.option(
    "--keep",
    is_flag=True,
    help="Keep the session alive until coordctl is interrupted, then close it.",
)
def open_session(ttl: float, grace: float | None, metadata: dict[str, str], keep: bool) -> None:
    """Opens a session and prints its id. Without --keep, the session expires after --ttl seconds."""
    validation.wait(ttl, "--ttl")
    with options().connect() as client:
        opened = client.session(ttl, disconnect_grace_s=grace, metadata=metadata).open()
        show = partial(show_opened, opened)
        if not keep:
            show()
            return
        wait_for_signal(opened.lost.wait, ready=show)
        if opened.lost.is_set():
            fail(str(opened.lost_reason))
        opened.close()


def show_opened(opened: Session) -> None:
    """Prints the id of a session."""
    options().printer.result(
        {"id": output.identifier(opened.id), "ttl_s": opened.ttl_s}, str(opened.id)
    )


@session.command("list")
@click.option("--local", is_flag=True, help=LOCAL_HELP)
@secrets.show_secrets_option
def list_sessions(local: bool) -> None:
    """Lists the open sessions. If authentication is on, users without the role root see only their own."""
    with options().connect() as client:
        found = client.sessions(local=local)
        named = any("service" in record.metadata for record in found)
        names = service_names(client, local=local) if named else ServiceNames()
        incomplete = standard_streams.errors_on_terminal() and lacks_root(client)
    rows = (session_row(record, names) for record in found)
    columns = ("id", "ttl", "grace", "keys", "metadata")
    options().printer.listing("sessions", map(output.session_json, found), columns, rows)
    if incomplete:
        report_partial("sessions")


def session_row(record: SessionRecord, names: ServiceNames) -> tuple[object, ...]:
    grace = None if record.disconnect_grace_s is None else f"{record.disconnect_grace_s:g} s"
    shown = {k: names[value] if k == "service" else value for k, value in record.metadata.items()}
    ttl = "none" if record.ttl_s == WITHOUT_TTL_S else f"{record.ttl_s:g} s"
    return record.id, ttl, grace, record.key_count, secrets.shown_metadata(shown)


@session.command("close")
@click.argument("id", type=arguments.session_id)
def close_session(id: int) -> None:
    """Ends a session and deletes its keys. Exits with 3 if there is no such session."""
    deleted = connected().close_session(id)
    options().printer.result(
        {"id": output.identifier(id), "deleted": deleted}, f"closed {id}  deleted {deleted}"
    )
