"""Converts between Eureka's XML and dicts that have the same structure as Eureka's JSON.

An attribute becomes a field whose name begins with `@`. The text of an element with attributes becomes the field `$`.
Names of elements are escaped as by XStream, the library with which Eureka writes them.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NoReturn
from xml.parsers import expat

DEPTH_MAX = 8
ELEMENTS_MAX = 1_000

_UNFIT_IN_NAME = re.compile(r"^[^A-Za-z]|[^A-Za-z0-9.-]")
_ESCAPED_IN_NAME = re.compile(r"__|_-|_\.[0-9a-fA-F]{4}")
_SHORT_ESCAPES = {"_": "__", "$": "_-"}
_SHORT_ESCAPED = {escape: character for character, escape in _SHORT_ESCAPES.items()}
_UNFIT_IN_TEXT = re.compile('[&<>"\x00-\x08\x0b-\x1f\ud800-\udfff\ufffe\uffff]')
_PLAIN = str, int
_REFERENCES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\r": "&#xd;"}


class InvalidXml(ValueError):
    """The text is not well-formed XML, has a DOCTYPE, or has more levels or elements than Eureka's clients send."""


def read_xml(content: bytes) -> dict[str, Any]:
    """Returns a document with the root element as its only field. Raises InvalidXml.

    A DOCTYPE declaration is refused, so there are no entities, and nothing is fetched.
    """
    reader, parser = _Reader(), expat.ParserCreate()
    parser.buffer_text = True
    parser.StartDoctypeDeclHandler = _refuse_doctype
    parser.StartElementHandler = reader.start
    parser.EndElementHandler = reader.end
    parser.CharacterDataHandler = reader.text
    try:
        parser.Parse(content, True)
    except (expat.ExpatError, ValueError, LookupError) as error:
        # The parser raises ValueError or LookupError for an encoding that it does not know.
        raise InvalidXml(str(error)[:200]) from None
    return reader.document


def _refuse_doctype(*_: object) -> NoReturn:
    raise InvalidXml("a document type is not allowed")


class _Reader:
    def __init__(self) -> None:
        self.document: dict[str, Any] = {}
        self._open: list[tuple[dict[str, Any], list[str]]] = [(self.document, [])]
        """A stack with the fields and text read so far for each element whose end tag is still to come."""
        self._elements = 0

    def start(self, name: str, attributes: dict[str, str]) -> None:
        self._elements += 1 + len(attributes)
        if len(self._open) > DEPTH_MAX or self._elements > ELEMENTS_MAX:
            raise InvalidXml(f"more than {DEPTH_MAX} levels or {ELEMENTS_MAX} elements")
        self._open.append(({f"@{key}": value for key, value in attributes.items()}, []))

    def text(self, text: str) -> None:
        self._open[-1][1].append(text)

    def end(self, name: str) -> None:
        fields, texts = self._open.pop()
        text = "".join(texts)
        if fields and text.strip():
            fields["$"] = text
        self._open[-1][0][_unescaped_name(name)] = fields or text


def _unescaped_name(name: str) -> str:
    def unescape(found: re.Match[str]) -> str:
        return _SHORT_ESCAPED.get(found[0]) or chr(int(found[0][2:], 16))

    # Each escape stands for a UTF-16 code unit, so surrogate pairs must be joined.
    units = _ESCAPED_IN_NAME.sub(unescape, name).encode("utf-16-le", "surrogatepass")
    return units.decode("utf-16-le", "replace")


def write_fields(fields: Mapping[str, Any]) -> str:
    """Returns an element for each field. Values are texts, numbers or mappings."""
    return "".join(
        [
            _plain(name, value) if isinstance(value, _PLAIN) else _nested(name, value)
            for name, value in fields.items()
        ]
    )


def escaped(text: str) -> str:
    """Escapes text for an element or attribute. Characters that XML can't hold become U+FFFD."""
    return _UNFIT_IN_TEXT.sub(_reference, text)


def _reference(found: re.Match[str]) -> str:
    return _REFERENCES.get(found[0], "\ufffd")


# Elements are cached because most of them are the same in all instances of a service.
@lru_cache(maxsize=256, typed=True)
def _plain(name: str, value: str | int) -> str:
    tag = _escaped_name(name)
    return f"<{tag}>{escaped(str(value))}</{tag}>"


@lru_cache(maxsize=16)
def _attribute(name: str, text: str) -> str:
    return f' {name[1:]}="{escaped(text)}"'


def _nested(name: str, fields: Mapping[str, Any]) -> str:
    tag, attributes, content = _escaped_name(name), "", ""
    if name == "metadata":
        # Users choose the keys of metadata, so even a key that begins with `@` is written as an element.
        content = write_fields(fields)
    else:
        for key, each in fields.items():
            if key[0] == "@":
                attributes += _attribute(key, each)
            elif key == "$":
                content += str(each)
            else:
                content += _plain(key, each) if isinstance(each, _PLAIN) else _nested(key, each)
    return f"<{tag}{attributes}>{content}</{tag}>"


@lru_cache(maxsize=1_024)
def _escaped_name(name: str) -> str:
    def escape(found: re.Match[str]) -> str:
        units = found[0].encode("utf-16-be", "surrogatepass").hex(" ", 2).split()
        return _SHORT_ESCAPES.get(found[0]) or "".join(f"_.{unit}" for unit in units)

    return _UNFIT_IN_NAME.sub(escape, name) or "_"
