"""Serves the dashboard's files, with headers that forbid the browser to load anything else into the page."""

import gzip
import hashlib
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from aiohttp import ETag, web

from coordinator.plugins.interface import Host, Site

FOLDER = Path(__file__).parent / "static"
TYPES = {
    ".css": "text/css",
    ".html": "text/html",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src {}; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
"""The Content Security Policy. The page runs only its own scripts, and they can't insert strings as HTML."""

HEADERS = {
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
}

UI = "/{path:ui(?:/.*)?}"
"""The path at which users of Consul expect a dashboard. It redirects to `/`."""

_ADDRESS = re.compile(r"[A-Za-z0-9.-]+:[0-9]{1,5}")
"""Matches the addresses that a Content Security Policy can list. Its syntax excludes IPv6 addresses."""


@dataclass(frozen=True)
class File:
    """A static file, with its compressed content and its ETag."""

    content_type: str
    content: bytes
    compressed: bytes
    tag: str


@cache
def files() -> dict[str, File]:
    """Returns all files by their paths below `/`. The paths of assets contain a hash of the dashboard's files."""
    contents = {
        path.relative_to(FOLDER).as_posix(): path.read_bytes()
        for path in sorted(FOLDER.rglob("*"))
        if path.suffix in TYPES
    }
    version = _hash(b"\0".join(name.encode() + b"\0" + each for name, each in contents.items()))
    page = contents.pop("index.html").replace(b'"assets/', f'"assets/{version}/'.encode())
    found = {f"assets/{version}/{name}": _file(name, each) for name, each in contents.items()}
    return {"": _file("index.html", page), **found}


def _hash(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


def _file(name: str, content: bytes) -> File:
    compressed = gzip.compress(content, mtime=0)
    return File(TYPES[Path(name).suffix], content, compressed, _hash(content))


def setup(host: Host) -> None:
    """Serves the dashboard."""
    Dashboard(
        lambda: [member.client_address for member in host.node.members()],
        encrypted_only=host.encrypted_only,
    ).register(host.http())


class Dashboard:
    """The page at `/` and its files."""

    def __init__(self, members: Callable[[], Iterable[str]], *, encrypted_only: bool) -> None:
        """`members` returns the client addresses of all members, which the page tries if its own node fails.

        If `encrypted_only` is set, the page is refused without TLS, so that nobody sends a password unencrypted.
        """
        self._members = members
        self._encrypted_only = encrypted_only

    def register(self, site: Site) -> None:
        """Registers the routes."""
        for method in ("GET", "HEAD"):
            site.open_route(method, "/", self._page)
            site.open_route(method, UI, _to_page)
            site.open_route(method, "/{path:assets/.+}", self._asset)

    async def _page(self, request: web.Request) -> web.Response:
        if self._encrypted_only and not request.secure:
            raise web.HTTPForbidden(
                reason="connections are encrypted here: use https and the address for clients"
            )
        known = sorted({each for each in self._members() if _ADDRESS.fullmatch(each)})
        sources = " ".join(["'self'", *(f"{request.scheme}://{address}" for address in known)])
        response = _respond(request, files()[""], "no-cache")
        response.headers["Content-Security-Policy"] = POLICY.format(sources)
        return response

    async def _asset(self, request: web.Request) -> web.Response:
        found = files().get(request.match_info["path"])
        if found is None:
            raise web.HTTPNotFound
        return _respond(request, found, "public, max-age=31536000, immutable")


async def _to_page(request: web.Request) -> web.Response:
    return web.Response(status=302, headers={"Location": "/"})


def _respond(request: web.Request, file: File, caching: str) -> web.Response:
    headers = {**HEADERS, "Cache-Control": caching, "Vary": "Accept-Encoding"}
    if any(tag.value in (file.tag, "*") for tag in request.if_none_match or ()):
        response = web.Response(status=304, headers=headers)
    else:
        body = file.content
        if "gzip" in request.headers.get("Accept-Encoding", ""):
            body = file.compressed
            headers["Content-Encoding"] = "gzip"
        response = web.Response(
            body=body, headers=headers, content_type=file.content_type, charset="utf-8"
        )
    response.etag = ETag(file.tag, is_weak=True)
    return response
