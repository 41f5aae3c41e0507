"""Reads requests in Redis's protocol: arrays of strings, or inline commands (lines of words)."""

import re

from coordinator.limit_log import Excess

LINE_SIZE_BYTES_MAX = 64 << 10
"""The maximum size of an inline request, and of a line that announces a length."""
STRINGS_MAX = 1 << 20
"""The maximum number of strings in one request."""
REQUEST_SIZE_BYTES_MAX = 16 << 20
"""The maximum total size of the strings in one request."""
SKIPPED_SIZE_BYTES_MAX = 512 << 20
"""An oversized string up to this size is skipped, so that the connection stays usable. This is Redis's own limit."""
ANONYMOUS_STRINGS_MAX = 10
ANONYMOUS_SIZE_BYTES_MAX = 16 << 10
"""The limits on the number of strings in a request, and on the size of each, before a client has logged in."""
SMALL_SIZE_BYTES = 1024

Queued = tuple[bytes, ...]
"""A request that waits in a transaction.

The garbage collector does not track tuples of bytes, so a large transaction causes no long collection pauses.
"""

_NUMBER = re.compile(rb"0|-?[1-9][0-9]{0,17}")
_SMALL_COUNTS = {b"*%d\r\n" % count: count for count in range(1, 10)}
_SIZE_LINES = [b"$%d" % size for size in range(SMALL_SIZE_BYTES)]
_ESCAPES = {ord("n"): b"\n", ord("r"): b"\r", ord("t"): b"\t", ord("b"): b"\b", ord("a"): b"\a"}
_HEXADECIMAL = re.compile(rb"\\x([0-9A-Fa-f]{2})")


class ProtocolError(Exception):
    """Raised for a malformed request. The connection must be closed, as the start of the next request is unknown."""


class TooLarge(ProtocolError):
    """A request exceeds a size limit."""

    def __init__(self, message: str, size: int, limit: int) -> None:
        super().__init__(message)
        self.excess = Excess(f"Redis: {message}", size, limit)


class Request(list[bytes]):
    """The strings of a request; the first one is the command."""

    __slots__ = ("oversized",)

    def __init__(self, strings: Queued = ()) -> None:
        super().__init__(strings)
        self.oversized = 0
        """The size of a string that was skipped because it was too large, or 0 if no string was skipped."""


class RequestReader:
    """Parses requests from received bytes, which may be split anywhere."""

    def __init__(self, string_size_bytes_max: int) -> None:
        self._string_size_max = string_size_bytes_max
        self.trusted = True
        """Whether the client has logged in, or does not need to."""
        self._buffer = bytearray()
        self._position = 0
        self._request = Request()
        self._missing = 0
        """The number of strings of the current request that have not arrived completely."""
        self._size = -1
        """The size of the next string, or -1 if it is not known yet."""
        self._request_size = 0
        self._skipping = 0
        """The number of bytes of an oversized string that remain to be skipped."""

    def feed(self, data: bytes) -> None:
        """Adds received bytes."""
        if self._position:
            del self._buffer[: self._position]
            self._position = 0
        self._buffer += data

    @property
    def unread_bytes(self) -> int:
        """The number of received bytes that have not been parsed yet."""
        return len(self._buffer) - self._position

    def next(self) -> Request | None:
        """Returns the next request; None if it has not arrived completely. Raises ProtocolError."""
        while True:
            if self._missing:
                if not self._read_strings():
                    return None
                request, self._request = self._request, Request()
                self._request_size = 0
                return request
            if self._position >= len(self._buffer):
                return None
            if self._buffer[self._position] != ord("*"):
                line = self._read_line()
                if line is None:
                    return None
                if line:
                    return line
            elif (small := self._read_small()) is not None:
                return small
            elif not self._read_count():
                return None

    def _read_small(self) -> Request | None:
        """Returns a request that is small, complete and has no line break in a string. This is only a shortcut."""
        start = self._position
        window = bytes(self._buffer[start : start + min(SMALL_SIZE_BYTES, self._string_size_max)])
        count = _SMALL_COUNTS.get(window[:4])
        if count is None or len(lines := window.split(b"\r\n", 2 * count + 1)) < 2 * count + 2:
            return None
        strings = tuple(lines[2::2])
        if lines[1:-1:2] != [_SIZE_LINES[len(string)] for string in strings]:
            return None
        self._position += len(window) - len(lines[-1])
        return Request(strings)

    def _read_line(self) -> Request | None:
        """Returns the words of a line; None if it has not arrived completely."""
        end = self._buffer.find(b"\n", self._position)
        if end < 0:
            if self.unread_bytes > LINE_SIZE_BYTES_MAX:
                raise TooLarge("too big inline request", self.unread_bytes, LINE_SIZE_BYTES_MAX)
            return None
        line = bytes(self._buffer[self._position : end]).removesuffix(b"\r")
        self._position = end + 1
        return split_words(line)

    def _read_number(self, what: str) -> int | None:
        """Returns the number after the type marker `*` or `$`, or None if its line has not arrived completely."""
        end = self._buffer.find(b"\r", self._position)
        if end < 0 or end + 1 >= len(self._buffer):
            if self.unread_bytes > LINE_SIZE_BYTES_MAX:
                raise TooLarge(
                    f"too big {what} count string", self.unread_bytes, LINE_SIZE_BYTES_MAX
                )
            return None
        found = _NUMBER.fullmatch(self._buffer, self._position + 1, end)
        if found is None:
            raise ProtocolError(f"invalid {what} length")
        self._position = end + 2
        return int(found[0])

    def _read_count(self) -> bool:
        """Reads how many strings the next request has; returns False if that has not arrived yet."""
        count = self._read_number("multibulk")
        if count is None:
            return False
        if count > STRINGS_MAX:
            raise TooLarge("invalid multibulk length", count, STRINGS_MAX)
        if count > ANONYMOUS_STRINGS_MAX and not self.trusted:
            raise TooLarge("unauthenticated multibulk length", count, ANONYMOUS_STRINGS_MAX)
        self._missing = max(count, 0)
        return True

    def _read_strings(self) -> bool:
        """Reads the strings of the current request; returns False if they have not arrived completely."""
        buffer = self._buffer
        while self._missing:
            if self._skipping:
                taken = min(self._skipping, len(buffer) - self._position)
                self._position += taken
                self._skipping -= taken
                if self._skipping:
                    return False
                self._missing -= 1
                continue
            if self._size < 0:
                if self._position >= len(buffer):
                    return False
                if buffer[self._position] != ord("$"):
                    found = chr(buffer[self._position])
                    raise ProtocolError(f"expected '$', got '{found}'")
                size = self._read_number("bulk")
                if size is None:
                    return False
                self._check_size(size)
                if self._skipping:
                    continue
                self._size = size
            end = self._position + self._size
            if len(buffer) < end + 2:
                return False
            self._request.append(bytes(buffer[self._position : end]))
            # As in Redis, the line break after a string is not checked.
            self._position = end + 2
            self._size = -1
            self._missing -= 1
        return True

    def _check_size(self, size: int) -> None:
        """Checks the size of the next string, and starts skipping the string if it is too large."""
        if size < 0:
            raise ProtocolError("invalid bulk length")
        if size > SKIPPED_SIZE_BYTES_MAX:
            raise TooLarge("invalid bulk length", size, SKIPPED_SIZE_BYTES_MAX)
        if size > ANONYMOUS_SIZE_BYTES_MAX and not self.trusted:
            raise TooLarge("unauthenticated bulk length", size, ANONYMOUS_SIZE_BYTES_MAX)
        if size > self._string_size_max:
            self._request.oversized = size
            self._skipping = size + 2
            return
        self._request_size += size
        if self._request_size > REQUEST_SIZE_BYTES_MAX:
            raise TooLarge("too big request", self._request_size, REQUEST_SIZE_BYTES_MAX)


def split_words(line: bytes) -> Request:
    """Splits an inline command into words. A word may be quoted. Raises ProtocolError."""
    words = Request()
    position, end = 0, len(line)
    while True:
        while position < end and line[position : position + 1].isspace():
            position += 1
        if position >= end:
            return words
        word = bytearray()
        while position < end and not line[position : position + 1].isspace():
            character = line[position]
            if character in b"\"'":
                position = _read_quoted(line, position, word)
                if position < end and not line[position : position + 1].isspace():
                    raise ProtocolError("unbalanced quotes in request")
                break
            word.append(character)
            position += 1
        words.append(bytes(word))


def _read_quoted(line: bytes, position: int, word: bytearray) -> int:
    """Appends the quoted text at `position` to `word`, and returns the position after the closing quote."""
    quote = line[position]
    position += 1
    while position < len(line):
        character = line[position]
        if character == quote:
            return position + 1
        following = line[position + 1 : position + 2]
        if character == ord("\\") and following:
            if quote == ord("'"):
                if following == b"'":
                    position += 1
                    character = ord("'")
                word.append(character)
            elif (code := _HEXADECIMAL.match(line, position)) is not None:
                word.append(int(code[1], 16))
                position += 3
            else:
                word += _ESCAPES.get(following[0], following)
                position += 1
        else:
            word.append(character)
        position += 1
    raise ProtocolError("unbalanced quotes in request")


def whole_number(text: bytes) -> int | None:
    """Returns an argument as a number; None if it is not one."""
    if not text.removeprefix(b"-").isdigit() or len(text) > 18:
        return None
    return int(text)
