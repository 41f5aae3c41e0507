# Generated from coordinator_client/_async/services/http_transport.py by scripts/unasync.py; edit that file instead.
"""A transport for httpx and httpx2 over the instances of a service. Only programs that use it need one of them."""

from __future__ import annotations

import importlib.util
import ssl
from typing import TYPE_CHECKING, Any

from coordinator_client._services.balancing import Ejection, Policy
from coordinator_client._services.grpc_channels.view import View, check_view
from coordinator_client._services.http_packages import packages_in_use
from coordinator_common import lazy

if TYPE_CHECKING:
    import httpx
    import httpx2

    class BaseTransport(httpx.BaseTransport, httpx2.BaseTransport):
        """Tells type checkers that the clients of both packages accept the transport."""

        def handle_request(self, request: Any) -> Any:
            """Returns a response of the request's package."""


def http_transport(
    view: View,
    policy: Policy | None = None,
    *,
    host: str | None = None,
    port: str | None = None,
    tag: str | None = None,
    zone: str | None = None,
    ejection: Ejection | None = Ejection(),  # noqa: B008  # frozen
    hash_key: str | None = None,
    retries: int = 3,
    retry_s: float | None = None,
    verify: ssl.SSLContext | bool = True,
    http1: bool = True,
    http2: bool = False,
    limits: httpx.Limits | httpx2.Limits | None = None,
) -> BaseTransport:
    """Returns a transport for `httpx.Client` that sends each request to a healthy instance of a service.

    It also serves `httpx2.Client`. Responses and errors are those of the client's package.

    `view` is an open view of the service, from `Client.discover`. The host in URLs must be the service's name, or
    `host` if that is given, and the instances' certificates must be valid for that name. For `policy`, `tag`, `zone`
    and `ejection`, see `ServiceView.balancer`. `port` is the name of an entry in the instances' `ports`, to use instead
    of their main port. `hash_key` is the header whose value a ConsistentHash policy hashes.

    A retry goes at once to another instance, or after a pause to the same one. The timeouts of httpx apply to each
    attempt. No retry begins later than `retry_s` seconds after the start of the request. Without `retry_s`, that is 10
    seconds, and a request waits for a reachable instance at most for the sum of its `pool` and `connect` timeouts.

    Any request is retried if no connection could be opened, or there is no instance. An instance with an untrusted
    certificate is not tried again.

    If an instance may already have processed a failed request, the request is retried only if it is idempotent, and at
    most `retries` times. That happens if the connection breaks or times out, and after status 503 with `Retry-After` or
    from an instance that is now draining or gone. It also happens if a retry gets a status of 500 or more from an
    ejected instance. No other response is retried. If all instances reply with 503, the retry waits for the shortest
    `Retry-After` or a new instance.

    GET, HEAD, OPTIONS, TRACE, PUT, DELETE and requests with an `Idempotency-Key` are idempotent. Override this for a
    request with `extensions={"idempotent": True}`. A body from a file or an iterator is sent only once.

    The response to an idempotent request is read completely if it has a `Content-Length` of up to 1 MiB, so that the
    request can be retried. Other responses are streamed. `response.extensions["instance"]` is the instance that
    replied. Connections to an instance that drains or leaves are closed after the last response.

    An instance that failed is paused for a second, or for its `Retry-After` up to 60 seconds. A request that several
    instances receive and none serves pauses none of them. Errors and statuses of 500 or more also count towards
    ejection, once per request. `ejection=None` leaves only the pauses, for up to half of the instances.

    `verify`, `http1`, `http2` and `limits` are passed to the `httpx.HTTPTransport` of each instance.

    The header `Host` contains the host of the URL, not the instance's address. An instance that runs Django therefore
    answers 400 unless the URL's host is in its `ALLOWED_HOSTS`.

    Raises InvalidArgument for an invalid argument, and ImportError if neither package is installed. Close the httpx
    client before you close `view`.
    """
    check_view(view, "__iter__")
    packages = packages_in_use()
    if not packages or (http2 and importlib.util.find_spec("h2") is None):
        name = "h2" if packages else "httpx"
        raise ImportError(
            f"http_transport needs {name}: pip install 'httpx[http2]<1', or 'httpx2[http2]'",
            name=name,
        )
    with lazy.importing():
        from coordinator_client._sync.services.balanced_http import (
            BalancedTransport,
            Connections,
            derived,
        )

    bases = (package.BaseTransport for package in packages)
    transport: BaseTransport = derived(BalancedTransport, *bases)(
        view,
        view.service if host is None else host,
        Connections(verify, http1, http2, limits, packages),
        port=port,
        policy=policy,
        tag=tag,
        zone=zone,
        ejection=ejection,
        hash_key=hash_key,
        retries=retries,
        retry_s=retry_s,
    )
    return transport
