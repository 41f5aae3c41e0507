"""Serves configuration to Spring programs, with the HTTP interface of Spring Cloud Config Server.

In a path such as `orders-eu-west.yml`, Spring's server always splits at the last dash, into the application `orders-eu`
and the profile `west`. This module does the same, unless the stored documents show that `orders` has a profile
`eu-west`.

A label exists for each application separately. Labels of the shared documents (those of `application`) count only for
an application that has no keys of its own. One request may name 200 combinations of applications, profiles and labels.
"""

import re
from collections.abc import Callable, Hashable, Sequence
from urllib.parse import unquote

from aiohttp import hdrs, web

from coordinator.access.browsers import HEADERS
from coordinator.errors import RequestError, Status
from coordinator.features.configuration import spring_answers as answers
from coordinator.features.configuration.kept_answers import Answer, KeptAnswers, answer_of
from coordinator.features.configuration.reading import (
    entries_in,
    newest_revision,
    run,
    selectors_of,
)
from coordinator.features.configuration.spring_answers import Asked
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.failures import failure
from coordinator.http_framework.json_api import JsonApi
from coordinator.plugins.interface import Caller, Host
from coordinator.state.commands import Range
from coordinator.state.model import KeyValue

PREFIX = "/spring"
WITH_ORIGINS = "application/vnd.spring-cloud.config-server.v2+json"
"""The media type of responses that name the source document of each value. Spring programs accept no other type."""

SPLITS_MAX = 8
"""How many of the last dashes in `APPLICATION-PROFILES.yml` are tried as the separator before the profiles."""

_BINARY = "application/octet-stream"
_MERGED = re.compile(r"(.+-[^-]*)\.(yml|yaml|json|properties)")


class SpringGateway:
    """Serves everything below `/spring`."""

    def __init__(self, host: Host, kept: KeptAnswers) -> None:
        """Registers the routes."""
        self._kept = kept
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
        accepted = call.request.headers.get("Accept", "")
        resolve = call.request.query.get("resolvePlaceholders", "true").lower() != "false"
        merged = _MERGED.fullmatch(parts[-1]) if parts else None
        if merged is not None and len(parts) <= 2:
            asked = await _split(call, self._kept, merged[1], parts[0] if len(parts) == 2 else None)
            _, media_type = answers.WRITERS[merged[2]]
            return await self._answer(call, media_type, answers.merged, asked, merged[2], resolve)
        with_default = "useDefaultLabel" in call.request.query
        if len(parts) > (2 if with_default else 3):
            name, profiles, *rest = parts
            label = None if with_default else rest.pop(0)
            asked, raw = Asked(name, profiles, label), _BINARY in accepted
            media_type = _BINARY if raw else "text/plain"
            return await self._answer(
                call, media_type, answers.file, asked, "/".join(rest), raw, resolve
            )
        if len(parts) not in (2, 3):
            raise RequestError(
                Status.NOT_FOUND,
                "PATH_NOT_FOUND",
                f"there is nothing here; try {PREFIX}/APPLICATION/PROFILE",
            )
        for_spring = WITH_ORIGINS in accepted
        media_type = WITH_ORIGINS if for_spring else "application/json"
        return await self._answer(call, media_type, answers.environment, Asked(*parts), for_spring)

    async def _answer(
        self,
        call: HttpCall,
        media_type: str,
        job: Callable[..., bytes],
        asked: Asked,
        *options: Hashable,
    ) -> web.Response:
        """Returns the body that a job builds, or status 304 if the client already has it."""

        async def build(kvs: Sequence[KeyValue]) -> Answer:
            version = (newest_revision(kvs),) if job is answers.environment else ()
            return await answer_of(await run(call, job, entries_in(kvs), asked, *version, *options))

        answer = await self._kept.get(call, asked.requests[0], (job, asked, options), build)
        headers = {"ETag": f'"{answer.tag}"'}
        if any(each.value in (answer.tag, "*") for each in call.request.if_none_match or ()):
            return web.Response(status=304, headers=headers)
        charset = "; charset=utf-8" if media_type == "text/plain" else ""
        return answer.body.response(
            call.node.user, {**headers, hdrs.CONTENT_TYPE: media_type + charset}
        )


async def _split(call: HttpCall, kept: KeptAnswers, name: str, label: str | None) -> Asked:
    """Splits `APPLICATION-PROFILES` into its two parts, both of which may contain dashes. Raises RequestError.

    As in Spring's server, the name is normally split at its last dash. An earlier dash is used if the resulting
    application and profile match the stored documents better.
    """
    dashes = [at for at, character in enumerate(name) if character == "-" and at][::-1]
    usual, *others = (Asked(name[:at], name[at + 1 :], label) for at in dashes[:SPLITS_MAX])
    if not others:
        return usual
    first = await _evidence(call, kept, usual)
    if first.application and first.profile:
        return usual
    found = {asked: await _evidence(call, kept, asked) for asked in others}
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


async def _evidence(call: HttpCall, kept: KeptAnswers, asked: Asked) -> answers.Evidence:
    try:
        request = asked.requests[0]
    except RequestError:
        return answers.Evidence()
    if any(call.node.rights.missing(Range(keys)) is not None for keys in selectors_of(request)):
        return answers.Evidence()
    return await kept.get(
        call,
        request,
        (answers.evidence, asked),
        lambda kvs: run(call, answers.evidence, entries_in(kvs), asked),
    )
