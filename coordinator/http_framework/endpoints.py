"""Declares an endpoint of the HTTP API: a method, a path, and the types that parse and document its requests.

The handler is a function whose annotations say what it takes:

    async def read_range(call: HttpCall, query: RangeQuery) -> RangeReply

`query` has a field for each parameter, in the path or after `?`; `body` is a JSON document, or raw bytes.
"""

import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Union, get_args, get_origin, get_type_hints
from urllib.parse import unquote_to_bytes

import msgspec
from msgspec import inspect

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError, invalid
from coordinator.work.json_values import has_more_values
from coordinator_common.configuration.text import InvalidDocument, decode
from coordinator_common.files.json_text import as_utf8

VALUES_MAX = 250_000
"""The maximum number of JSON values in a request body. The largest valid feature flag has fewer values."""
PREFIX = "/api/v1"


Handler = Callable[..., Awaitable[Any]]

_VARIABLE = re.compile(r"\\\{(/?)(\w+)\\\}")
"""Matches a variable in a path to which `re.escape` was applied."""
_BROKEN_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2})")
_WORDS = {"int": "a whole number", "bool": "true or false", "str": "text"}
"""The words that replace the names of types in error messages."""
_POSITION = re.compile(r"\(byte (\d+)\)$")
_FAULT = re.compile(r"(.*?)(?: - at `\$\.?(.*)`)?", re.DOTALL)


@dataclass(frozen=True)
class Reply[DocumentT]:
    """A handler's result: a JSON document together with the HTTP status and headers to send."""

    document: DocumentT
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Endpoint:
    """An HTTP method and a path, with the handler that serves them."""

    method: str
    path: str
    """The path below `PREFIX`.

    `{name}` matches one segment. `{/name}` matches the rest of the path, including the leading slash.
    """
    handler: Handler
    """The function that serves the requests. Its docstring is the endpoint's description in the API reference.

    The function returns a struct that is sent as JSON, a `Reply` with such a struct, or an aiohttp response.
    """
    public: bool = False
    """Whether the endpoint needs no login. It then ignores the credentials of a request, even invalid ones."""
    about_node: bool = False
    """Whether the endpoint describes the node itself. A node that is behind the cluster still serves such endpoints."""
    authorise: Callable[[UserNode, Any], object] | None = None
    """A check that is called with the query before the body is read. It raises RequestError if a right is missing."""
    media_types: tuple[str, ...] = ("application/octet-stream",)
    """The media types of a response or a request body that is not a JSON document."""
    headers: tuple[str, ...] = ()
    """The request headers that the OpenAPI description lists for the endpoint."""
    statuses: tuple[int, ...] = (200,)
    """The status codes that the OpenAPI description lists for the endpoint, besides the generic error reply."""
    pattern: re.Pattern[str] = field(init=False)
    """Matches the part of a request's path after `PREFIX`, before percent-decoding."""
    query: type[msgspec.Struct] | None = field(init=False)
    body: Any = field(init=False)
    """The type of the JSON request body. It is `bytes` for a raw body, and None if the endpoint takes no body."""
    replies: tuple[Any, ...] = field(init=False)
    """The types of the JSON documents that the handler returns. `StreamResponse` means a non-JSON reply."""

    def __post_init__(self) -> None:
        hints = get_type_hints(self.handler, include_extras=True)
        pattern = _VARIABLE.sub(
            lambda found: f"(?P<{found[2]}>{'/.*' if found[1] else '[^/]+'})", re.escape(self.path)
        )
        for name, value in (
            ("pattern", re.compile(pattern, re.DOTALL)),
            ("query", hints.get("query")),
            ("body", hints.get("body")),
            ("replies", _replies_in(hints["return"])),
        ):
            object.__setattr__(self, name, value)


def _replies_in(hint: Any) -> tuple[Any, ...]:
    if get_origin(hint) is Union:
        return tuple(reply for one in get_args(hint) for reply in _replies_in(one))
    if get_origin(hint) is Reply:
        return get_args(hint)
    return (hint,)


def read_query(kind: type[msgspec.Struct], path: dict[str, str], text: str) -> Any:
    """Parses a URL's path variables and its query string `text` into the struct `kind`. Raises RequestError."""
    given = {name: _unquote(name, value) for name, value in path.items()}
    for part in text.split("&") if text else ():
        name, _, value = part.partition("=")
        name = _unquote("the query", name).decode(errors="replace")
        if name in given:
            raise invalid(name, "is given twice")
        given[name] = _unquote(name, value.replace("+", " "))
    parameters = _parameters(kind)
    fields: dict[str, object] = {}
    for name, content in given.items():
        if name not in parameters:
            raise invalid(name, "is no parameter of this path")
        if inspect.BytesType in parameters[name]:
            fields[name] = content
        else:
            fields[name] = _text(name, content)
            if content == b"null" and inspect.StrType not in parameters[name]:
                # Refuse `null`, because msgspec would treat the parameter as missing.
                raise invalid(name, "is null; leave it out instead")
    try:
        return msgspec.convert(fields, kind, strict=False)
    except msgspec.ValidationError as error:
        # Every parameter arrives as a string, so the received type is useless in the message.
        raise _explain(str(error).replace(", got `str`", "")) from None


@cache
def _parameters(kind: type[msgspec.Struct]) -> dict[str, set[type[inspect.Type]]]:
    """Returns the names of all parameters, and the types that each takes."""
    return {each.encode_name: set(_types_in(each.type)) for each in described(kind).fields}


def _types_in(found: inspect.Type) -> Iterator[type[inspect.Type]]:
    if isinstance(found, inspect.Metadata):
        yield from _types_in(found.type)
    elif isinstance(found, inspect.UnionType):
        for each in found.types:
            yield from _types_in(each)
    else:
        yield type(found)


def described(kind: type[msgspec.Struct]) -> inspect.StructType:
    """Returns msgspec's type information for a struct."""
    found = inspect.type_info(kind)
    assert isinstance(found, inspect.StructType)
    return found


def _unquote(name: str, text: str) -> bytes:
    """Returns the bytes that a percent-encoded text stands for. Raises RequestError."""
    # Bytes that are not UTF-8 and were sent without percent-encoding arrive as surrogates, so restore them.
    sent = text.encode(errors="surrogateescape")
    if _BROKEN_ESCAPE.search(sent):
        raise invalid(name, "has a % that two hexadecimal digits must follow; a % itself is %25")
    return unquote_to_bytes(sent)


def _text(name: str, content: bytes) -> str:
    try:
        return content.decode()
    except UnicodeDecodeError:
        raise invalid(name, "is not UTF-8") from None


def read_document(kind: Any, content: bytes) -> Any:
    """Parses a JSON document as the type `kind`. Raises RequestError."""
    try:
        content = as_utf8(content)
        if has_more_values(content, VALUES_MAX):
            raise invalid("the body", f"has more than {VALUES_MAX} values")
        try:
            return msgspec.json.decode(content, type=kind)
        except UnicodeDecodeError:
            # Try again with `decode`, whose error names the line of the invalid bytes.
            return msgspec.json.decode(decode(content), type=kind)
    except msgspec.ValidationError as error:
        raise _explain(str(error)) from None
    except InvalidDocument as error:
        raise invalid("the body", f"is not valid JSON: {error}") from None
    except msgspec.DecodeError as error:
        raise invalid("the body", f"is not valid JSON: {_with_line(str(error), content)}") from None
    except RecursionError:
        raise invalid("the body", "is nested too deeply") from None


def _with_line(fault: str, content: bytes) -> str:
    """Adds the line number to the message of a syntax error, unless the error is on the first line."""
    found = _POSITION.search(fault)
    before = content[: int(found[1])] if found else content.rstrip()
    breaks = before.count(b"\n") + before.count(b"\r") - before.count(b"\r\n")
    return f"line {breaks + 1}: {fault}" if breaks else fault


def _explain(fault: str) -> RequestError:
    """Returns the error for a document that does not fit its type, with the path of the invalid field."""
    for type, words in _WORDS.items():
        fault = fault.replace(f"`{type}`", words)
    found = _FAULT.fullmatch(fault)
    assert found is not None
    return invalid(found[2] or "the request", found[1][:1].lower() + found[1][1:])
