"""Serves configuration to Spring programs, with the HTTP interface of Spring Cloud Config Server."""

from __future__ import annotations

import hashlib
import json
import math
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import unquote

import yaml
from aiohttp import ETag, web

from coordinator.access.browsers import HEADERS
from coordinator.errors import RequestError, Status, invalid
from coordinator.features.configuration.endpoints import profiles_in
from coordinator.features.configuration.reading import (
    Found,
    aside,
    has_label,
    read_entries,
)
from coordinator.features.configuration.spring_sources import PropertySource, property_sources
from coordinator.gateways.interface import Caller, Host
from coordinator.gateways.rest.calls import HttpCall
from coordinator.gateways.rest.failures import failure
from coordinator.gateways.rest.gateway import RestGateway
from coordinator_client._shared.configuration.documents import Leaf, Properties, nest
from coordinator_client._shared.configuration.keys import DEFAULT_LABEL, FILES, Place
from coordinator_client._shared.configuration.merged import Merged
from coordinator_client._shared.configuration.placeholders import text_of
from coordinator_client._shared.configuration.sources import Documents, Request, Source, precedence
from coordinator_client._shared.configuration.text import InvalidDocument, decode
from coordinator_client._shared.configuration.yaml_text import scalar

PREFIX = "/spring"
WITH_ORIGINS = "application/vnd.spring-cloud.config-server.v2+json"
"""The media type in which each value comes with its origin. Spring programs ask for it, and accept nothing else."""

COMBINATIONS_MAX = 200
"""Applications times profiles times labels in one request: each combination has its sources in the answer."""

_MERGED = re.compile(r"(.+)-([^-]*)\.(yml|yaml|json|properties)")
_ALLOWED = re.compile(r"(?!.*\.\.)[^#\x00-\x1f\x7f]+")


class _Dumper(yaml.SafeDumper):
    """Writes YAML 1.1."""


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    # Quotes also keep what only Spring takes for a number, such as 1e3.
    style = None if isinstance(scalar(text), str) else "'"
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _represent_text)


def _as_in_java(properties: Properties) -> dict[str, Leaf]:
    """Returns properties as Spring has them: an empty list is empty text, and an empty mapping does not exist."""
    return {
        name: "" if value is None or value == [] else value
        for name, value in properties.items()
        if value != {}
    }


def _as_in_json(properties: Properties) -> dict[str, Leaf]:
    """Returns properties as Spring writes them in JSON, which has no infinite numbers."""
    return {
        name: text_of(value) if isinstance(value, float) and not math.isfinite(value) else value
        for name, value in _as_in_java(properties).items()
    }


def _write_yaml(properties: Properties) -> str:
    return yaml.dump(
        nest(_as_in_java(properties)), Dumper=_Dumper, allow_unicode=True, sort_keys=False
    )


def _write_json(properties: Properties) -> str:
    return json.dumps(nest(_as_in_json(properties)), ensure_ascii=False, separators=(",", ":"))


def _write_properties(properties: Properties) -> str:
    return "\n".join(f"{name}: {text_of(value)}" for name, value in _as_in_java(properties).items())


_WRITERS: dict[str, tuple[Callable[[Properties], str], str]] = {
    "yml": (_write_yaml, "text/plain"),
    "yaml": (_write_yaml, "text/plain"),
    "json": (_write_json, "application/json"),
    "properties": (_write_properties, "text/plain"),
}


@dataclass(frozen=True)
class _Asked:
    """The program that a path names."""

    name: str
    profiles: str
    label: str | None = None

    @property
    def requests(self) -> list[Request]:
        """One for each label, in the order of precedence: the last label first. Raises RequestError."""
        applications = _checked("name", self.name).replace("(_)", "/").split(",")
        profiles = profiles_in(_checked("profile", self.profiles))
        labels = _checked("label", self.label or DEFAULT_LABEL).replace("(_)", "/").split(",")
        if not all((*applications, *labels)):
            raise invalid("name", "and label must not have empty parts")
        if len(applications) * len(profiles) * len(labels) > COMBINATIONS_MAX:
            raise invalid(
                "name", f"has more than {COMBINATIONS_MAX} combinations with profiles and labels"
            )
        unique = dict.fromkeys(labels[::-1])
        return [Request(tuple(applications), profiles, label) for label in unique]


def _checked(name: str, text: str) -> str:
    if not _ALLOWED.fullmatch(text) or text.startswith("/"):
        raise invalid(name, "is empty, or has characters that no name can have")
    return text


class SpringGateway:
    """Serves everything below `/spring`."""

    def __init__(self, host: Host) -> None:
        """Registers the routes."""
        self._rest = host.shared(RestGateway)
        self._rest.site.open_route("GET", f"{PREFIX}/actuator/health", self._health)
        self._rest.site.route("GET", PREFIX + r"{path:/[\s\S]*}", self._respond)

    async def _health(self, request: web.Request) -> web.Response:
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
            asked = _Asked(merged[1], merged[2], parts[0] if len(parts) == 2 else None)
            return await self._merged(call, asked, merged[3])
        with_default = "useDefaultLabel" in call.request.query
        if len(parts) > (2 if with_default else 3):
            name, profiles, *rest = parts
            label = None if with_default else rest.pop(0)
            return await self._file(call, _Asked(name, profiles, label), "/".join(rest))
        if len(parts) not in (2, 3):
            raise RequestError(
                Status.NOT_FOUND,
                "PATH_NOT_FOUND",
                f"there is nothing here; try {PREFIX}/APPLICATION/PROFILE",
            )
        return await self._environment(call, _Asked(*parts))

    async def _environment(self, call: HttpCall, asked: _Asked) -> web.Response:
        found = _read(call, asked)
        for_spring = WITH_ORIGINS in call.request.headers.get("Accept", "")

        def shown(source: PropertySource) -> dict[str, Any]:
            values = _as_in_json(source.properties)
            if not for_spring:
                return values
            return {
                name: {"value": values[name], "origin": source.origins[name]} for name in values
            }

        def written() -> bytes:
            requests = asked.requests
            sources = (
                source
                for request in requests
                for source in property_sources(
                    Documents(found.entries, request),
                    request.profiles,
                    for_spring=for_spring,
                    with_label=len(requests) > 1,
                )
            )
            document = {
                "name": asked.name,
                # Spring's server does not split them either.
                "profiles": [asked.profiles],
                "label": asked.label,
                "version": str(found.revision) if found.revision else None,
                "state": "",
                "propertySources": [{"name": each.name, "source": shown(each)} for each in sources],
            }
            return json.dumps(document).encode()

        media_type = WITH_ORIGINS if for_spring else "application/json"
        return _tagged(call.request, await aside(found.size_bytes, written), media_type)

    async def _merged(self, call: HttpCall, asked: _Asked, format: str) -> web.Response:
        found = _read(call, asked)
        write, media_type = _WRITERS[format]

        def written() -> bytes:
            resolve = _wants_placeholders_resolved(call.request)
            return write(Merged(_sources(found, asked), resolve=resolve).properties).encode()

        return _tagged(call.request, await aside(found.size_bytes, written), media_type)

    async def _file(self, call: HttpCall, asked: _Asked, path: str) -> web.Response:
        """Returns a file; of several ones, the one with the highest precedence."""
        found = _read(call, asked)
        raw = "application/octet-stream" in call.request.headers.get("Accept", "")

        def filled() -> bytes:
            content = _find_file(found, asked, path)
            if raw:
                return content
            text = decode(content, keep_line_ends=True)
            if _wants_placeholders_resolved(call.request):
                text = Merged(_sources(found, asked)).resolver.fill(text)
            return text.encode()

        media_type = "application/octet-stream" if raw else "text/plain"
        return _tagged(call.request, await aside(found.size_bytes, filled), media_type)


def _read(call: HttpCall, asked: _Asked) -> Found:
    """Returns the keys of a program. Raises RequestError, also if its application has none of the labels."""
    requests = asked.requests
    found = read_entries(call.node, requests[0])
    if not any(has_label(found, request) for request in requests):
        raise RequestError(
            Status.NOT_FOUND, "LABEL_NOT_FOUND", f"{asked.name} has no label {asked.label}"
        )
    # Each label reads them again.
    return replace(found, size_bytes=found.size_bytes * len(requests))


def _sources(found: Found, asked: _Asked) -> list[Source]:
    """Returns the sources of all labels. Raises InvalidDocument."""
    sources = []
    for request in asked.requests:
        documents = Documents(found.entries, request)
        sources += documents.sources(documents.profiles(request.profiles))
    return sources


def _find_file(found: Found, asked: _Asked, path: str) -> bytes:
    """Returns the content of a file. Raises RequestError."""
    contents = dict(found.entries)
    for request in asked.requests:
        # A file is also served while a document is broken.
        with suppress(InvalidDocument):
            profiles = Documents(found.entries, request).profiles(request.profiles)
            request = replace(request, profiles=profiles)
        for application, profile in precedence(request):
            key = Place(application, profile, request.label, name=FILES + path).key.encode()
            if key in contents:
                return contents[key]
    raise RequestError(Status.NOT_FOUND, "FILE_NOT_FOUND", f"there is no file {path}")


def _wants_placeholders_resolved(request: web.Request) -> bool:
    return request.query.get("resolvePlaceholders", "true").lower() != "false"


def _tagged(request: web.Request, body: bytes, media_type: str) -> web.Response:
    """Returns a response with an entity tag; without a body, if the client has it already."""
    tag = ETag(hashlib.sha256(body).hexdigest()[:32])
    known = any(each.value in (tag.value, "*") for each in request.if_none_match or ())
    response = web.Response(
        body=None if known else body,
        status=304 if known else 200,
        content_type=None if known else media_type,
        charset="utf-8" if media_type == "text/plain" and not known else None,
    )
    response.etag = tag
    return response
