"""How gRPC channels and HTTP transports read a view: a local copy of a service's instances. Needs no grpcio."""

from collections.abc import Sequence
from typing import Any, Protocol

from coordinator_client._services.instances import Instance
from coordinator_client.errors import InvalidArgument
from coordinator_common import validation
from coordinator_common.logs import log as _log
from coordinator_common.services.service_rules import PROTOCOL


class View(Protocol):
    """A blocking or asyncio ServiceView, or an object with the same methods."""

    @property
    def service(self) -> str:
        """The name of the service."""
        ...

    def instances(self) -> Sequence[Instance]:
        """Returns the service's instances. The result is the same object as long as nothing changes."""
        ...

    def changes(self) -> Any:
        """Returns an iterator that yields whenever an instance changes, until the iterator is closed."""
        ...


def check_view(view: View, iterates: str) -> None:
    """Raises InvalidArgument unless `view` is the view of a service.

    `iterates` is the method with which the caller reads changes, which differs between the blocking and the asyncio
    client. A view of the other client only causes a warning, because calls still arrive.
    """
    if not hasattr(view, "service"):
        raise InvalidArgument(
            f"view is {validation.shown(view)}, not the view of a service: pass the open result of "
            "client.discover(service)"
        )
    is_ours = hasattr(type(view), "_explain_absence")
    if is_ours and not hasattr(view, iterates):
        _log.warning(
            "the changes of %s can't be followed, because its view belongs to the other client: take connect, "
            "http_transport and grpc_channel all from coordinator_client, or all from coordinator_client.aio",
            view.service,
        )


def target_of(instance: Instance, port: str | None) -> str | None:
    """Returns the address:port to call. `port` is a name in `Instance.ports`; None means the instance's main port.

    Returns None if the instance has no TCP port of that name. That is not an error, as other instances may have the
    port.
    """
    if port is None:
        return instance.endpoint
    number = instance.ports.get(port)
    if number is None or instance.protocol_of(port).lower() != PROTOCOL:
        return None
    return instance.endpoint.removesuffix(str(instance.port)) + str(number)
