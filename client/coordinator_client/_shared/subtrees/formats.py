"""The two formats in which keys are exported and imported: JSON lines, and CSV for spreadsheets."""

from __future__ import annotations

import base64
import csv
import io
import re
from collections.abc import Iterable, Iterator
from itertools import chain

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from coordinator_client._shared.configuration.text import InvalidDocument
from coordinator_client._shared.subtrees.items import Item, decode_details, encode_details

COLUMNS = ("key", "key_base64", "value", "value_base64", "folder", "folder_base64", "details")
CELL_LENGTH_MAX = 1 << 27

_FORMULA = re.compile(r"'*[=+\-@\t\r]")
"""How a cell begins that a spreadsheet would calculate instead of showing it, or that looks like one with its quote."""
_FRAGILE = re.compile("[\r\0]")
"""What does not survive in a text file whose line ends may be converted."""
_SEPARATOR = re.compile(r"\s*sep=.\n", re.IGNORECASE)
_HEADER = re.compile(r"""\s*"?(?:key|value)(?:_base64)?"? *([,;\t])""", re.IGNORECASE)

_Text = str | UnsetType


class _Line(Struct, kw_only=True, gc=False):
    key: _Text = UNSET
    key_base64: _Text = UNSET
    value: _Text = UNSET
    value_base64: _Text = UNSET
    folder: _Text = UNSET
    folder_base64: _Text = UNSET
    details: Raw = UNSET  # type: ignore[assignment]  # msgspec has no unions with Raw
    total: int | UnsetType = UNSET
    """The number of keys: only in the last line, which has no key. So an export that broke off is noticed."""


_decoder = msgspec.json.Decoder(_Line)


class ExportWriter:
    """Returns the parts of one export."""

    def __init__(self, *, as_csv: bool) -> None:
        self._as_csv = as_csv
        self.keys = 0

    def begin(self) -> bytes:
        return ",".join(COLUMNS).encode() + b"\r\n" if self._as_csv else b""

    def add(self, items: Iterable[Item]) -> bytes:
        lines = list(map(_line_of_item, items))
        self.keys += sum(line.folder is line.folder_base64 for line in lines)
        if not self._as_csv:
            return msgspec.json.Encoder().encode_lines(lines)
        text = io.StringIO()
        csv.writer(text).writerows(map(_row, lines))
        return text.getvalue().encode()

    def end(self) -> bytes:
        return b"" if self._as_csv else b'{"total":%d}\n' % self.keys


def _line_of_item(item: Item) -> _Line:
    line = _Line()
    if item.value is None:
        line.folder, line.folder_base64 = _text_of(item.key)
    else:
        line.key, line.key_base64 = _text_of(item.key)
        line.value, line.value_base64 = _text_of(item.value)
    if details := encode_details(item.details):
        line.details = Raw(details)
    return line


def _text_of(content: bytes) -> tuple[_Text, _Text]:
    try:
        return content.decode(), UNSET
    except UnicodeDecodeError:
        return UNSET, base64.b64encode(content).decode()


def _row(line: _Line) -> list[str]:
    return [
        *_cells(line.key, line.key_base64),
        *_cells(line.value, line.value_base64),
        *_cells(line.folder, line.folder_base64),
        bytes(line.details or b"").decode(),
    ]


def _cells(text: _Text, encoded: _Text) -> list[str]:
    if text and _FRAGILE.search(text):
        text, encoded = "", base64.b64encode(text.encode()).decode()
    return [f"'{each}" if _FORMULA.match(each) else each for each in (text or "", encoded or "")]


class ExportReader:
    """Reads one export in either format. Methods raise InvalidDocument."""

    def __init__(self, lines: Iterable[str]) -> None:
        """`lines`: each ends with `\\n`."""
        self._lines = iter(lines)
        self._total: int | None = None
        self.keys = 0
        self.is_csv = False
        self.number = 0
        """Of the line at which the last item begins."""

    def items(self) -> Iterator[Item | None]:
        """Yields the items, and None for other lines, so that the caller can pause."""
        for line in self._read():
            if line is not None and self._total is not None:
                raise InvalidDocument("total: must be in the last line", self.number)
            if line is None or isinstance(line.total, int):
                self._total = self._total if line is None else int(line.total or 0)
                yield None
                continue
            try:
                item = _item_of(line)
            except ValueError as error:
                raise InvalidDocument(str(error), self.number) from None
            self.keys += not item.is_folder
            yield item

    def check_total(self, *, required: bool) -> None:
        """To be called after the last item. `required`: the export must have its last line."""
        if self._total != self.keys and (required or self._total is not None):
            raise InvalidDocument(
                f'the last line: should be {{"total": {self.keys}}}: is this a part of an export, or CSV?'
            )

    def _read(self) -> Iterator[_Line | None]:
        first = True
        for text in self._lines:
            self.number += 1
            if not text.strip() or (first and _SEPARATOR.fullmatch(text)):
                yield None
            elif first and (header := _HEADER.match(text)):
                self.is_csv = True
                yield from self._read_csv(chain([text], self._lines), header[1])
            elif first and text.lstrip().startswith("["):
                raise InvalidDocument(
                    "this is a JSON array, not JSON lines; `consul kv import` loads a file of `consul kv export`",
                    self.number,
                )
            else:
                first = False
                try:
                    yield _decoder.decode(text)
                except msgspec.ValidationError as error:
                    raise InvalidDocument(str(error), self.number) from None
                except (msgspec.DecodeError, RecursionError) as error:
                    reason = f"the body: is not valid JSON: {error}"
                    if not text.lstrip().startswith("{"):
                        reason += "; CSV must begin with its header, and that with `key`"
                    raise InvalidDocument(reason, self.number) from None

    def _read_csv(self, lines: Iterable[str], delimiter: str) -> Iterator[_Line | None]:
        # The limit is one of the process, and by default less than a value may have.
        csv.field_size_limit(max(csv.field_size_limit(), CELL_LENGTH_MAX))
        rows, first = csv.reader(lines, delimiter=delimiter, strict=True), self.number
        try:
            names = [name.strip().lower() for name in next(rows)]
            while not names[-1]:
                names.pop()
            if len(set(names) & set(COLUMNS)) < len(names) or "value" not in names:
                raise csv.Error(f"the columns are not {', '.join(COLUMNS)}")
            self.number = first + rows.line_num
            for row in rows:
                blank = not "".join(row).strip()
                if not blank and (len(row) < len(names) or any(row[len(names) :])):
                    raise csv.Error(f"there are {len(row)} cells, not {len(names)}")
                yield None if blank else _line_of_row(dict(zip(names, row, strict=False)))
                self.number = first + rows.line_num
        except csv.Error as error:
            raise InvalidDocument(str(error), self.number) from None


def _line_of_row(cells: dict[str, str]) -> _Line:
    line = _Line()
    if details := cells.pop("details", ""):
        line.details = Raw(details.encode())
    for name, cell in cells.items():
        if cell:
            setattr(line, name, cell.removeprefix("'") if _FORMULA.match(cell) else cell)
    if line.key or line.key_base64:
        if not (line.value or line.value_base64):
            line.value = ""
    elif details and not (line.folder or line.folder_base64):
        line.folder = ""  # That of keys without a slash.
    return line


def _item_of(line: _Line) -> Item:
    try:
        details = decode_details(bytes(line.details or b""))
    except ValueError as error:
        raise ValueError(f"details: {error}") from None
    if line.folder is UNSET and line.folder_base64 is UNSET:
        key = _bytes_of("key", line.key, line.key_base64)
        if not key:
            raise ValueError("key: is empty")
        return Item(key, _bytes_of("value", line.value, line.value_base64), details)
    folder = _bytes_of("folder", line.folder, line.folder_base64)
    others = line.key, line.key_base64, line.value, line.value_base64
    if folder[-1:] not in b"/" or any(each is not UNSET for each in others):
        raise ValueError("folder: must end with a slash, and excludes key and value")
    return Item(folder, None, details)


def _bytes_of(field: str, text: _Text, encoded: _Text) -> bytes:
    if isinstance(encoded, UnsetType):
        if isinstance(text, UnsetType):
            raise ValueError(f"{field}: is missing")
        return text.encode()
    if not isinstance(text, UnsetType):
        raise ValueError(f"{field}: excludes {field}_base64")
    try:
        return base64.b64decode(encoded, validate=True)
    except ValueError:
        raise ValueError(f"{field}_base64: is not valid base64") from None
