"""Finds and parses Consul's configuration files."""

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
"""The settings whose repeated blocks form a list. Repeated blocks of any other setting are merged."""
INNER_LISTS = (*LISTS, "ports")
"""The settings whose repeated blocks form a list inside a service, check or watch.

A service's `ports` are a list, whereas the agent's top-level `ports` are a single block.
"""


class Source(NamedTuple):
    """A source of settings: a configuration file, or the command-line options."""

    name: str
    text: str
    content: dict[str, Any]

    def error(self, reason: str, *words: str) -> ConfigError:
        """Returns an error with a line number.

        The text is searched for each of `words` in turn, starting at the line of the previous match. The error names
        the line of the last match.
        """
        position = -1
        for word in filter(None, words):
            pattern = re.compile(rf"^[^#\n]*?(?<![\w-])({re.escape(word)})(?![\w-])", re.I | re.M)
            start = self.text.rfind("\n", 0, max(position, 0)) + 1
            if found := pattern.search(self.text, start):
                position = found.start(1)
        line = self.text.count("\n", 0, max(position, 0)) + 1
        return ConfigError(f"{self.name}: {f'line {line}: ' if self.text else ''}{reason}")


def read_all(paths: Sequence[str], form: str | None = None) -> Iterator[Source]:
    """Yields the parsed files at `paths`. A folder's files are read in the order of their names. Raises ConfigError.

    If `form` is `json` or `hcl`, all files are read in that format, regardless of their suffixes.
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
    """Returns the inode, size and modification time of each file at or in `paths`, for detecting changes."""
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
    """Parses the content of a JSON or HCL configuration file. Raises ConfigError."""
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
    # The HCL parser is imported here, which saves memory on hosts that only use JSON.
    from coordinator.gateways.consul.hcl_text import read_hcl

    if not text.lstrip().startswith("{"):
        return read_hcl(text)
    try:
        return read_json(text)
    except InvalidDocument:
        # Retry with the HCL parser, because JSON in an HCL file may have trailing commas.
        whole = read_hcl(f"file = {text}")
        if len(whole) > 1:
            raise
        return whole["file"]


def _normalised(block: dict[str, Any], lists: Sequence[str] = LISTS) -> dict[str, Any]:
    """Normalises a configuration block, so that different ways of writing a setting give the same result.

    Consul accepts a single block in place of a list of blocks, and 80.0 in place of 80.
    """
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
    """Merges blocks: lists are joined, and later values replace earlier ones."""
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
