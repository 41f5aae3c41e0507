"""Reads what the user may read, without attempts that the audit log would record as denied."""

from collections.abc import Iterable, Sequence

from coordctl import output
from coordctl.calls import ask
from coordctl.key_hints import TIMEOUT_S
from coordctl.options import options, print_error, warn
from coordinator_client import Access, Client, CoordinatorError, KeyValue
from coordinator_client._model import calls
from coordinator_client._sync.core.own_rights import OwnRights, own_rights
from coordinator_client.errors import RequestRefused
from coordinator_client.pb import auth_pb2


def rights_of(client: Client) -> OwnRights:
    """Returns the rights of the client's user."""
    return own_rights(client._connection)


def user_of(client: Client) -> str:
    """Returns the name under which the cluster records the client's changes; empty if it has none."""
    try:
        return ask(client, calls.AUTH_STATUS, auth_pb2.AuthStatusRequest()).user
    except RequestRefused:
        return ""


def lacks_root(client: Client) -> bool:
    """Returns whether the cluster says at once that authentication is on, and that the user lacks the role root."""
    try:
        status = client._connection.call(
            calls.AUTH_STATUS, auth_pb2.AuthStatusRequest(), safe=True, timeout_s=TIMEOUT_S
        )
    except CoordinatorError:
        return False
    return status.enabled and "root" not in status.roles


def report_partial(what: str) -> None:
    """Tells the user that a list may be incomplete. `what` is a plural, such as "flags"."""
    print_error(f"{what} that you may not see are left out")


def report_unwritable(client: Client, keys: Iterable[bytes]) -> None:
    """Warns of the keys of a dry run that the user may not write. That is no failure, as a reviewer may only read."""
    rights = rights_of(client)
    if denied := [output.key(key) for key in sorted(keys) if not rights.allow(Access.WRITE, key)]:
        warn(f"a real run would be denied: you may not write {', '.join(denied)}")


def read_readable(client: Client, prefix: str, what: str = "") -> Sequence[KeyValue]:
    """Returns the keys under `prefix` that the user may read. Raises PermissionDenied if all access there is denied.

    With `what`, a user who may read only some of them is told so.
    """
    if rights_of(client).allow(Access.READ, prefix, prefix=True):
        return list(client.range_all(prefix, prefix=True))
    with client.watch(prefix, prefix=True, snapshot=True, readable_only=True) as watch:
        kvs = watch.next(options().timeout_s).kvs
    if what:
        report_partial(what)
    return kvs
