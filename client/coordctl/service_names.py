"""Finds the names under which services were registered, for display.

Keys and machine-readable fields hold a normalized form instead, called the portable name, which may be a hash.
"""

import contextlib
import sys

from coordctl.calls import ask
from coordinator_client import Client, errors
from coordinator_client._model import calls
from coordinator_client.pb import registry_pb2


class ServiceNames(dict[str, str]):
    """Maps portable service names to the names that were registered. An unknown name maps to itself."""

    visible: list[str] | None = None
    """The services that the user may discover, unless it may discover all."""

    def __missing__(self, name: str) -> str:
        return name

    def note(self, portable: str, name: str) -> None:
        """Records the registered name of a service, if standard output can encode it.

        Otherwise the name would be printed with escapes, and no command accepts a name in that form.
        """
        with contextlib.suppress(UnicodeEncodeError):
            name.encode(sys.stdout.encoding or "ascii")
            self[portable] = name


def service_names(client: Client, *, local: bool = False) -> ServiceNames:
    """Returns the registered service names that the node knows.

    Errors from the cluster are ignored, because a command can still report its result with the portable names.
    """
    found, request = ServiceNames(), registry_pb2.RegistryListRequest(local=local)
    with contextlib.suppress(errors.CoordinatorError):
        while True:
            reply = ask(client, calls.REGISTRY_LIST, request)
            for portable, name in reply.display_names.items():
                found.note(portable, name)
            if reply.partial:
                found.visible = [*(found.visible or ()), *(each.name for each in reply.services)]
            if not reply.next_page_token:
                break
            request.page_token = reply.next_page_token
    return found
