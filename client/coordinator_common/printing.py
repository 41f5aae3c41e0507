r"""Escapes text for printing, so that it can't control a terminal, end a line early or reverse the text beside it.

Each key has exactly one printed spelling, which shells and `coordctl` can read back: the key as it is, or a quoted form
such as `$'/a\xff'` if it contains anything that can't be printed.
"""

import json
import re
from typing import Any

# The characters that are unsafe to print: those that move the cursor or end a line, those that reverse or hide text
# (Unicode's bidirectional controls, deprecated format characters and tags), and surrogates, which UTF-8 can't encode.
ACTING = re.compile(
    "[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u206f\ufff9-\ufffb"
    "\ud800-\udfff\U000e0000-\U000e007f]"
)
_NAMED = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}
_QUOTED = re.compile(rb"\$'((?:[^'\\]|\\.)*)'", re.DOTALL)
_ESCAPE = re.compile(rb"\\(?:x([0-9A-Fa-f]{1,2})|([nrt'\\]))")
_MEANINGS = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"'": b"'", b"\\": b"\\"}


def visible(text: str) -> str:
    r"""Returns the text with unsafe characters and undecodable bytes escaped, as in `\n`, `\x1b` and `\u2028`."""
    return ACTING.sub(_escape, text)


def _escape(found: re.Match[str]) -> str:
    number = ord(found[0])
    if 0xDC80 <= number <= 0xDCFF:
        # Python represents a byte of the command line that is not UTF-8 by such a surrogate (PEP 383).
        number -= 0xDC00
    if found[0] in _NAMED:
        return _NAMED[found[0]]
    if number < 0x100:
        return f"\\x{number:02x}"
    return f"\\u{number:04x}" if number < 0x10000 else f"\\U{number:08x}"


def json_line(document: Any, *, ascii_only: bool = False) -> str:
    r"""Returns JSON on one line, with characters that are unsafe to print escaped, as in `\u009b`."""
    return escape_json(json.dumps(document, ensure_ascii=ascii_only))


def json_text(document: Any) -> str:
    """Like `json_line`, but indented, and with a line break at the end."""
    lines = json.dumps(document, indent=2, ensure_ascii=False).split("\n")
    return "".join(f"{escape_json(line)}\n" for line in lines)


def escape_json(text: str) -> str:
    r"""Escapes the characters that are unsafe to print, as in `\u009b`, in JSON that is already on one line."""
    return ACTING.sub(lambda found: json.dumps(found[0])[1:-1], text)


def spell_key(key: bytes) -> str:
    """Returns the printed spelling of a key or of a part of a key: the text itself, or its `$'…'` form."""
    try:
        text = key.decode()
    except UnicodeDecodeError:
        text = None
    if text is not None and "$'" not in text and not ACTING.search(text):
        return text
    quoted = key.replace(b"\\", rb"\\").replace(b"'", rb"\'").decode(errors="surrogateescape")
    return f"$'{ACTING.sub(_escape_bytes, quoted)}'"


def _escape_bytes(found: re.Match[str]) -> str:
    named = _NAMED.get(found[0])
    return named or "".join(f"\\x{byte:02x}" for byte in found[0].encode(errors="surrogateescape"))


def read_key(typed: bytes) -> bytes:
    r"""Returns the key that a user typed, decoding any part like `$'\xff'` that no shell has decoded already."""
    return _QUOTED.sub(lambda found: _unquote(found[0], found[1]), typed)


def _unquote(whole: bytes, content: bytes) -> bytes:
    if b"\\" not in content or b"\\" in _ESCAPE.sub(b"", content):
        # Keep the text literally if it has no escape sequence, or an unknown one. `spell_key` never produces such text,
        # so the `$'…'` must be a part of the key itself.
        return whole
    return _ESCAPE.sub(
        lambda found: bytes([int(found[1], 16)]) if found[1] else _MEANINGS[found[2]], content
    )
