"""Targets: configuration documents."""

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from coordinator_common.configuration.documents import FORMATS
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.sources import Request, find_sources
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.configuration.typed import bind
from tests.fuzz.target import Target

_DOCUMENTS = [
    ("yaml", "a: &a [1, 2.5e3, ~, yes, 'x']\nb: {<<: {c: *a}, d: ${a[0]:1}}\n---\n1: !!str 2"),
    ("json", '{"a": [1, {"b": null}], "c.d": "${a[0]:${x}}"}'),
    ("toml", "a = 2026-01-31\n[b]\nc = [1.5, 'x']\n[[d]]\ne = \"${f}\""),
    ("properties", "a.b[0]=x\nc[]=1,2\n#---\nd : \\u00e9 ${a.b[0]}"),
    ("env", "export A=1,2 # c\nB_D='x'\nC_0_A=\"${A:-1}\\n\"\nE=1h30m"),
    ("yaml", "spring.profiles: {group.a: [b], active: a}\n---\nspring.profiles: b & !c\ne: 1s"),
]


@dataclass
class _Settings:
    a: list[str] = field(default_factory=list)
    b: dict[str, Any] = field(default_factory=dict)
    c: list[_Settings] | None = None
    d: dict[str, _Settings] | None = None
    e: timedelta | None = None


def check_document(content: bytes) -> None:
    """Checks that a document can be bound both to a dict and to a typed class, or raises InvalidDocument."""
    format = FORMATS[content[0] % len(FORMATS)] if content else FORMATS[0]
    entries = [(f"/config/a/default.{format}".encode(), content[1:])]
    try:
        merged = Merged(find_sources(entries, Request(("a",))))
        bind(merged, dict)
        bind(merged, _Settings)
    except InvalidDocument:
        pass


TARGETS = [
    Target(
        "configuration",
        check_document,
        lambda: [
            bytes([FORMATS.index(format)]) + text.encode(encoding)
            for format, text in _DOCUMENTS
            for encoding in ("utf-8", "utf-16")
        ],
    )
]
