"""Finds and parses Consul's configuration files."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from coordinator.errors import ConfigError
from coordinator_common.configuration.text import InvalidDocument, decode
from coordinator_common.files.json_text import read_json
from coordinator_common.sizes import size_text

SIZE_BYTES_MAX = 1024 * 1024
SUFFIXES = (".json", ".hcl")
LISTS = ("service", "services", "check", "checks", "watches")
"""Names whose blocks are items of a list. Other blocks with one name are merged."""
INNER_LISTS = (*LISTS, "ports")
"""The same within such an item: the `ports` of a service are a list, unlike those of the agent."""


class Source(NamedTuple):
    """A file, or the options of the command."""

    name: str
    text: str
    content: dict[str, Any]

    def error(self, reason: str, *words: str) -> ConfigError:
        """Returns an error for the line that has the last of these words, each after the one before it."""
        position = -1
        for word in filter(None, words):
            pattern = re.compile(rf"^[^#\n]*?(?<![\w-])({re.escape(word)})(?![\w-])", re.I | re.M)
            start = self.text.rfind("\n", 0, max(position, 0)) + 1
            if found := pattern.search(self.text, start):
                position = found.start(1)
        line = self.text.count("\n", 0, max(position, 0)) + 1
        return ConfigError(f"{self.name}: {f'line {line}: ' if self.text else ''}{reason}")


def read_all(paths: Sequence[str], form: str | None = None) -> Iterator[Source]:
    """Yields files, and those in folders in the order of their names. Raises ConfigError.

    `form`: `json` or `hcl`, for all files whatever their names.
    """
    for path in map(Path, paths):
        try:
            if not path.is_dir():
                yield _read(path, form)
                continue
            for file in sorted(path.iterdir()):
                if (form or file.suffix in SUFFIXES) and not file.is_dir():
                    yield _read(file, form)
        except OSError as error:
            raise ConfigError(f"can't read {error.filename}: {error.strerror}") from None


def versions(paths: Sequence[str]) -> dict[Path, tuple[int, ...]]:
    """Returns what changes whenever one of these files, or one in these folders, does."""
    found: dict[Path, tuple[int, ...]] = {}
    for path in map(Path, paths):
        with contextlib.suppress(OSError):
            for file in path.iterdir() if path.is_dir() else [path]:
                with contextlib.suppress(OSError):
                    status = file.stat()
                    found[file] = status.st_ino, status.st_size, status.st_mtime_ns
    return found


def _read(path: Path, form: str | None) -> Source:
    with path.open("rb") as file:
        content = file.read(SIZE_BYTES_MAX + 1)
    if not form and path.suffix not in SUFFIXES:
        raise ConfigError(f"{path}: the name must end with .json or .hcl")
    if len(content) > SIZE_BYTES_MAX:
        raise ConfigError(f"{path}: it has more than {size_text(SIZE_BYTES_MAX)}")
    return parse(str(path), content, hcl=(form or path.suffix[1:]) == "hcl")


def parse(name: str, content: bytes, *, hcl: bool) -> Source:
    """Returns the content of a file. Raises ConfigError."""
    try:
        text = decode(content)
        value = _read_hcl(text) if hcl else read_json(text) if text.strip() else {}
        if not isinstance(value, dict):
            raise InvalidDocument("it must be an object", 1)
        return Source(name, text, _normalised(value))
    except InvalidDocument as error:
        raise ConfigError(f"{name}: {error}") from None
    except RecursionError:
        raise ConfigError(f"{name}: it is nested too deeply") from None


def _read_hcl(text: str) -> Any:
    # Imported late, as it takes memory that hosts with JSON need not spend.
    from coordinator.gateways.consul.hcl_text import read_hcl

    if not text.lstrip().startswith("{"):
        return read_hcl(text)
    try:
        return read_json(text)
    except InvalidDocument:
        # As HCL, JSON may have final commas.
        whole = read_hcl(f"file = {text}")
        if len(whole) > 1:
            raise
        return whole["file"]


def _normalised(block: dict[str, Any], lists: Sequence[str] = LISTS) -> dict[str, Any]:
    """Consul makes no difference between a block and a list of blocks, or between 80 and 80.0."""
    found = {}
    for name, value in block.items():
        items = value if isinstance(value, list) else [value]
        if items and all(isinstance(item, dict) for item in items):
            listed = name.lower() in lists
            blocks = [_normalised(item, INNER_LISTS if listed else LISTS) for item in items]
            value = blocks if listed else merged(blocks)
        elif isinstance(value, float) and value.is_integer():
            value = int(value)
        found[name] = value
    return found


def merged(blocks: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Returns blocks as one: lists are joined, and later values replace earlier ones."""
    found: dict[str, Any] = {}
    for block in blocks:
        for name, value in block.items():
            before = found.get(name)
            if isinstance(before, dict) and isinstance(value, dict):
                value = merged([before, value])
            elif isinstance(before, list) and isinstance(value, list):
                value = before + value
            found[name] = value
    return found
