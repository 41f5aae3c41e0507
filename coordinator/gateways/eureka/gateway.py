"""Serves Eureka's REST API from the service catalog, on the client port and at `eureka_address`."""

import re
from functools import partial
from urllib.parse import unquote

import structlog
from aiohttp import hdrs, web

from coordinator.access.user_catalog import require_some_write
from coordinator.catalog import refreshes
from coordinator.catalog.encoding import definition_key
from coordinator.catalog.instances import portable_id, portable_service
from coordinator.catalog.interface import CLUSTER_ID, PARTIAL_VIEW
from coordinator.catalog.reading.audience import NO_PROXIES, Audience
from coordinator.catalog.reading.subscriptions import EVERY
from coordinator.errors import RequestError, Status, invalid, too_many_bytes
from coordinator.gateways.eureka import leases
from coordinator.gateways.eureka.formats import JSON, XML
from coordinator.gateways.eureka.registry import Question, Registry
from coordinator.gateways.eureka.reports import BODY_SIZE_BYTES_MAX, read_number, read_report
from coordinator.gateways.eureka.settings import EurekaSettings
from coordinator.gateways.eureka.statuses import DOWN, STARTING, STATES
from coordinator.naming import is_loopback
from coordinator.net.http.statuses import HTTP_STATUS
from coordinator.plugins.interface import Caller, Host, Site, User
from coordinator.state.commands import DeleteRange, Selector
from coordinator.state.model import SYSTEM

PREFIX = "/eureka"

_GZIP = re.compile(r"\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))", re.IGNORECASE)
_STATUS_OF_REASON = {"BODY_TOO_LARGE": 413, "TOO_SLOW": 408}

log = structlog.get_logger()


def setup(host: Host) -> None:
    """Serves Eureka's clients."""
    settings = host.settings.of(EurekaSettings)
    api = EurekaApi(host.acting_as(SYSTEM), settings)
    sites = [host.http(_failure)]
    if settings.eureka_address:
        sites.append(host.http(_failure, address="eureka_address", limit="eureka_connections_max"))
    for site in sites:
        site.route("*", PREFIX + r"/{path:[\s\S]*}", partial(api.answer, site), own_reads=True)


def _failure(error: RequestError, request: web.Request) -> web.Response:
    status = _STATUS_OF_REASON.get(error.reason, HTTP_STATUS[error.status])
    body = error.message.encode(errors="replace")
    response = web.Response(body=body, status=status, content_type="text/plain", charset="utf-8")
    if error.status is Status.UNAUTHENTICATED:
        response.headers[hdrs.WWW_AUTHENTICATE] = 'Basic realm="coordinator", charset="UTF-8"'
    return response


class EurekaApi:
    """Answers requests below `/eureka` and `/eureka/v2`."""

    def __init__(self, system: User, settings: EurekaSettings) -> None:
        self._system = system
        self._registry = Registry(system)
        self._settings = settings

    async def answer(self, site: Site, request: web.Request, caller: Caller) -> web.Response:
        """Returns the response to a request. Raises RequestError."""
        node, segments = caller.node, _segments(request)
        proxies = None
        if segments[:1] == [NO_PROXIES]:
            proxies, segments = False, segments[1:]
        node.require_user()
        deadline = node.timing.deadline()
        if request.method in ("GET", "HEAD"):
            # Wait until the catalog has processed all writes that this member has applied. A client then sees what it
            # wrote through this member. Like a Eureka server, the member answers without asking the others.
            await caller.catalog.reach(node.state.revision, deadline)
            forwarded = hdrs.X_FORWARDED_FOR in request.headers
            audience = Audience.of(caller.peer, proxies, forwarded=forwarded)
            return await self._read(
                request, caller, _question(segments)._replace(audience=audience)
            )
        match request.method, *segments:
            case "PUT", "apps", app, id:
                dirty = request.query.get("lastDirtyTimestamp")
                dirty_ms = read_number("lastDirtyTimestamp", dirty) if dirty else 0
                await leases.renew(node, app.upper(), id, dirty_ms, deadline)
            case "POST", "apps", app:
                require_some_write(node, portable_service(app.upper()))
                report = read_report(
                    await _body_of(site, request), app.upper(), node.clock.now_ms()
                )
                leaves = report.standing.status in (DOWN, STARTING)
                if not (leaves and await self._keeps(caller, report.app, report.id, late=True)):
                    await leases.register(node, report, self._probing(caller), deadline)
                return web.Response(status=204)
            case "DELETE", "apps", app, id:
                if not await self._keeps(caller, app.upper(), id, late=False):
                    await leases.cancel(node, app.upper(), id, deadline)
            case "PUT", "apps", app, id, "status":
                await leases.override(node, app.upper(), id, _status(request), deadline)
            case "DELETE", "apps", app, id, "status":
                status = _status(request) if "value" in request.query else ""
                await leases.remove_override(node, app.upper(), id, status, deadline)
            case "PUT", "apps", app, id, "metadata":
                pairs = {key: request.query[key] for key in request.query}
                await leases.add_metadata(node, app.upper(), id, pairs, deadline)
            case _:
                raise _no_such_path()
        return web.Response()

    async def _keeps(self, caller: Caller, app: str, id: str, *, late: bool) -> bool:
        """Returns whether to ignore that an instance leaves, because a refresh would take its whole service away.

        If the program has really stopped, its lease expires. If it is really DOWN, its next heartbeat is answered with
        404 because of the newer `lastDirtyTimestamp`, and it reports its status again.
        """
        node, catalog = self._system.node, self._system.catalog
        names = portable_service(app), portable_id(id)
        if (
            instance := catalog.instance(*names)
        ) is None or refreshes.PATH not in instance.metadata:
            return False
        caller.node.require(DeleteRange(Selector(definition_key(app, id))))
        deadline = node.timing.deadline()
        await node.read(local=False, min_revision=0, deadline=deadline)
        await catalog.reach(node.state.revision, deadline)
        instance = catalog.instance(*names)
        if instance is None or not refreshes.must_stay(node, catalog, instance, late=late):
            return False
        log.info(
            "an instance stays listed during its refresh",
            service=instance.service,
            instance=instance.id,
        )
        return True

    async def _read(self, request: web.Request, caller: Caller, question: Question) -> web.Response:
        format = JSON if "json" in request.headers.get(hdrs.ACCEPT, "") else XML
        # Eureka's clients expect compression only for the full registry and for the list of recent changes (the delta).
        compressed = question.kind in ("all", "delta") and bool(
            _GZIP.search(request.headers.get(hdrs.ACCEPT_ENCODING, ""))
        )
        hides = not caller.catalog.shows(EVERY)
        service = portable_service(question.name)
        if question.kind.endswith("Address") and not caller.catalog.revision_of(service):
            service = EVERY  # Any service may have this virtual address.
        with caller.catalog.using(service, caller.peer, "eureka"):
            body = await self._registry.reply(caller, question, format, compressed=compressed)
        if body is None:
            raise RequestError(Status.NOT_FOUND, "NOT_FOUND", f"no such {question.kind}")
        headers = {"Content-Type": format.media_type, "Vary": "Accept, Accept-Encoding"}
        if cluster_id := caller.node.state.cluster_id:
            headers[CLUSTER_ID] = f"{cluster_id:x}"
        if hides:
            headers[PARTIAL_VIEW] = "true"
        if compressed:
            headers["Content-Encoding"] = "gzip"
        return body.response(caller.node.user, headers)

    def _probing(self, caller: Caller) -> leases.Probing | None:
        if not self._settings.eureka_probes:
            return None
        return leases.Probing(self._settings.eureka_probe_interval_ms, is_loopback(caller.peer))


def _segments(request: web.Request) -> list[str]:
    """Returns the path's segments after `/eureka` or `/eureka/v2`.

    Ignores trailing and doubled slashes, which clients send.
    """
    try:
        path = request.rel_url.raw_path
        parts = [unquote(part, errors="strict") for part in path.split("/") if part]
    except UnicodeError:
        raise invalid("path", "is not UTF-8") from None
    return parts[2:] if parts[1:2] == ["v2"] else parts[1:]


def _question(segments: list[str]) -> Question:
    match segments:
        case ["apps"]:
            return Question("all")
        case ["apps", "delta"]:
            return Question("delta")
        case ["apps", app]:
            return Question("application", app.upper())
        case ["apps", app, id]:
            return Question("instance", app.upper(), id)
        case ["instances", id]:
            return Question("instance", id=id)
        case ["vips", address]:
            return Question("vipAddress", address)
        case ["svips", address]:
            return Question("secureVipAddress", address)
    raise _no_such_path()


def _no_such_path() -> RequestError:
    message = "Eureka's API has no such path and method here; see docs/clients/eureka.md"
    return RequestError(Status.NOT_FOUND, "PATH_NOT_FOUND", message)


def _status(request: web.Request) -> str:
    status = request.query.get("value", "")
    if status not in STATES:
        raise invalid("value", f"is none of {', '.join(STATES)}")
    return status


async def _body_of(site: Site, request: web.Request) -> bytes:
    content = await site.body_of(request)
    if len(content) > BODY_SIZE_BYTES_MAX:
        error = too_many_bytes("the size of the body", len(content), BODY_SIZE_BYTES_MAX)
        raise RequestError(error.status, "BODY_TOO_LARGE", error.message)
    return content
