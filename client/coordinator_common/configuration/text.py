"""Decodes a text file, whichever encoding and line ends an editor has saved it with."""

import codecs
import re

LINE_BREAK = re.compile("\r\n|\r|\n")

_MARKS = (
    # UTF-32 is tested first, because its little-endian byte-order mark begins with the mark of UTF-16.
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
    (codecs.BOM_UTF8, "utf-8"),
)

_ZEROS = {
    (False, True, True, True): "utf-32-le",
    (True, True, True, False): "utf-32-be",
    (False, True): "utf-16-le",
    (True, False): "utf-16-be",
}


class InvalidDocument(ValueError):
    """A document can't be read; the message says why and where."""

    def __init__(self, reason: str, line: int = 0) -> None:
        """`line` counts from 1, and is 0 if the line is unknown."""
        super().__init__(f"line {line}: {reason}" if line else reason)
        self.reason = reason
        self.line = line


def decode(content: bytes, *, latin_1: bool = False, keep_line_ends: bool = False) -> str:
    """Decodes a file, and converts its line breaks to LF unless `keep_line_ends` is set. Raises InvalidDocument.

    With `latin_1`, content that is not UTF-8 is read as Latin-1, the traditional encoding of `.properties` files.
    """
    mark, encoding = encoding_of(content)
    content = content[len(mark) :]
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        line = _line_of(content[: error.start].decode(encoding, errors="replace"))
        if encoding != "utf-8":
            raise InvalidDocument(f"the file is not valid {encoding.upper()}", line) from None
        text = content.decode("latin-1")
        if not latin_1 or (found := re.search("[\x80-\x9f]", text)):
            # Latin-1 has no printable characters from 0x80 to 0x9f, so such a byte suggests a Windows code page.
            position = found.start() if latin_1 and found else error.start
            raise InvalidDocument(
                f"the byte 0x{content[position]:02x} is not UTF-8: save the file as UTF-8",
                _line_of(text[:position]),
            ) from None
    if "\0" in text:
        raise InvalidDocument(
            "there is a NUL character: is this a text file?", _line_of(text[: text.index("\0")])
        )
    text = text.removeprefix("\ufeff")
    return text if keep_line_ends else LINE_BREAK.sub("\n", text)


def encoding_of(content: bytes) -> tuple[bytes, str]:
    """Returns the byte-order mark of a file, and its encoding. It assumes that the first character is ASCII."""
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            return mark, encoding
    # There is no byte-order mark. UTF-16 and UTF-32 pad an ASCII character with zero bytes, so the positions of the
    # zeros in the first four bytes identify the encoding.
    zeros = tuple(byte == 0 for byte in content[:4])
    return b"", _ZEROS.get(zeros, _ZEROS.get(zeros[:2], "utf-8"))


def _line_of(text: str) -> int:
    """Returns the number of the line in which a text ends, counting from 1."""
    return len(LINE_BREAK.findall(text)) + 1
