"""Serves configuration to Spring programs, with the HTTP interface of Spring Cloud Config Server.

In a path such as `orders-eu-west.yml`, Spring's server always splits at the last dash, into the application `orders-eu`
and the profile `west`. This module does the same, unless the stored documents show that `orders` has a profile
`eu-west`.

A label exists for each application separately. Labels of the shared documents (those of `application`) count only for
an application that has no keys of its own. One request may name 200 combinations of applications, profiles and labels.
"""

import asyncio
import hashlib
import re
from urllib.parse import unquote

from aiohttp import ETag, web

from coordinator.access.browsers import HEADERS
from coordinator.errors import RequestError, Status
from coordinator.features.configuration import spring_answers as answers
from coordinator.features.configuration.reading import read_entries, run
from coordinator.features.configuration.spring_answers import Asked
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.failures import failure
from coordinator.http_framework.json_api import JsonApi
from coordinator.plugins.interface import Caller, Host
from coordinator.state.commands import Range
from coordinator.state.view import with_prefix
from coordinator_common.configuration.keys import prefix_of

PREFIX = "/spring"
WITH_ORIGINS = "application/vnd.spring-cloud.config-server.v2+json"
"""The media type of responses that name the source document of each value. Spring programs accept no other type."""

SPLITS_MAX = 8
"""How many of the last dashes in `APPLICATION-PROFILES.yml` are tried as the separator before the profiles."""

_MERGED = re.compile(r"(.+-[^-]*)\.(yml|yaml|json|properties)")


class SpringGateway:
    """Serves everything below `/spring`."""

    def __init__(self, host: Host) -> None:
        """Registers the routes."""
        self._rest = host.shared(JsonApi)
        self._freshness = host.node.freshness
        self._rest.site.open_route("GET", f"{PREFIX}/actuator/health", self._health)
        self._rest.site.route("GET", PREFIX + r"{path:/[\s\S]*}", self._respond, own_reads=True)

    async def _health(self, request: web.Request) -> web.Response:
        if self._freshness.is_stale():
            return web.json_response({"status": "DOWN"}, status=503, headers=HEADERS)
        return web.json_response({"status": "UP"}, headers=HEADERS)

    async def _respond(self, request: web.Request, caller: Caller) -> web.StreamResponse:
        path, _, _ = request.raw_path.partition("?")
        parts = [unquote(part) for part in path[path.index(PREFIX) + len(PREFIX) + 1 :].split("/")]
        if parts[-1] == "":
            parts.pop()
        call = self._rest.call(request, caller)
        await call.read()
        try:
            return await self._find(call, parts)
        except RequestError as error:
            if error.reason != "INVALID_DOCUMENT":
                raise
            response = failure(error, request)
            response.set_status(500)
            return response

    async def _find(self, call: HttpCall, parts: list[str]) -> web.Response:
        """Returns the response for a path."""
        merged = _MERGED.fullmatch(parts[-1]) if parts else None
        if merged is not None and len(parts) <= 2:
            asked = await _split(call, merged[1], parts[0] if len(parts) == 2 else None)
            return await self._merged(call, asked, merged[2])
        with_default = "useDefaultLabel" in call.request.query
        if len(parts) > (2 if with_default else 3):
            name, profiles, *rest = parts
            label = None if with_default else rest.pop(0)
            return await self._file(call, Asked(name, profiles, label), "/".join(rest))
        if len(parts) not in (2, 3):
            raise RequestError(
                Status.NOT_FOUND,
                "PATH_NOT_FOUND",
                f"there is nothing here; try {PREFIX}/APPLICATION/PROFILE",
            )
        return await self._environment(call, Asked(*parts))

    async def _environment(self, call: HttpCall, asked: Asked) -> web.Response:
        found = read_entries(call.node, asked.requests[0])
        for_spring = WITH_ORIGINS in call.request.headers.get("Accept", "")
        body = await run(
            call, answers.environment, found.entries, asked, found.revision, for_spring
        )
        return await _tagged(call.request, body, WITH_ORIGINS if for_spring else "application/json")

    async def _merged(self, call: HttpCall, asked: Asked, format: str) -> web.Response:
        found = read_entries(call.node, asked.requests[0])
        resolve = _wants_placeholders_resolved(call.request)
        body = await run(call, answers.merged, found.entries, asked, format, resolve)
        return await _tagged(call.request, body, answers.WRITERS[format][1])

    async def _file(self, call: HttpCall, asked: Asked, path: str) -> web.Response:
        found = read_entries(call.node, asked.requests[0])
        raw = "application/octet-stream" in call.request.headers.get("Accept", "")
        resolve = _wants_placeholders_resolved(call.request)
        body = await run(call, answers.file, found.entries, asked, path, raw, resolve)
        return await _tagged(
            call.request, body, "application/octet-stream" if raw else "text/plain"
        )


async def _split(call: HttpCall, name: str, label: str | None) -> Asked:
    """Splits `APPLICATION-PROFILES` into its two parts, both of which may contain dashes. Raises RequestError.

    As in Spring's server, the name is normally split at its last dash. An earlier dash is used if the resulting
    application and profile match the stored documents better.
    """
    dashes = [at for at, character in enumerate(name) if character == "-" and at][::-1]
    usual, *others = (Asked(name[:at], name[at + 1 :], label) for at in dashes[:SPLITS_MAX])
    if not others:
        return usual
    first = await _evidence(call, usual)
    if first.application and first.profile:
        return usual
    found = {asked: await _evidence(call, asked) for asked in others}
    for asked, each in found.items():
        if each.application and each.profile:
            return asked
    if first.application:
        return usual
    for asked, each in found.items():
        if each.profile:
            return asked
    near = next((asked for asked, each in found.items() if each.application), None)
    if near is not None and first.readable and not first.shared:
        raise RequestError(
            Status.NOT_FOUND,
            "PATH_NOT_FOUND",
            f"there is no application {usual.name}, and {near.name} has no profile {near.profiles}",
        )
    return usual


async def _evidence(call: HttpCall, asked: Asked) -> answers.Evidence:
    try:
        request = asked.requests[0]
    except RequestError:
        return answers.Evidence()
    prefixes = (with_prefix(prefix_of(name).encode()) for name in request.all_applications)
    if any(call.node.rights.missing(Range(keys)) is not None for keys in prefixes):
        return answers.Evidence()
    return await run(call, answers.evidence, read_entries(call.node, request).entries, asked)


def _wants_placeholders_resolved(request: web.Request) -> bool:
    return request.query.get("resolvePlaceholders", "true").lower() != "false"


async def _tagged(request: web.Request, body: bytes, media_type: str) -> web.Response:
    """Returns a response with an entity tag, or status 304 if the client already has this body."""
    # Hash a large body in a thread. hashlib releases the GIL, so the event loop keeps running.
    small = len(body) < 1 << 20
    digest = hashlib.sha256(body) if small else await asyncio.to_thread(hashlib.sha256, body)
    tag = ETag(digest.hexdigest()[:32])
    known = any(each.value in (tag.value, "*") for each in request.if_none_match or ())
    response = web.Response(
        body=None if known else body,
        status=304 if known else 200,
        content_type=None if known else media_type,
        charset="utf-8" if media_type == "text/plain" and not known else None,
    )
    response.etag = tag
    return response
