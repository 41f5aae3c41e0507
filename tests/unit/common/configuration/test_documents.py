"""Tests parsing configuration documents in the styles and encodings that people and their editors produce."""

import time

import pytest

from coordinator_common.configuration.documents import flatten, merge, nest, read_document
from coordinator_common.configuration.text import InvalidDocument

CLEAN = {
    "yaml": "name: Zoë\nserver:\n  port: 80\n",
    "json": '{"name": "Zoë",\n "server": {"port": 80}}\n',
    "toml": 'name = "Zoë"\n[server]\nport = 80\n',
    "properties": "name=Zoë\nserver.port=80\n",
}
SAVED_AS = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")


@pytest.mark.parametrize("format", CLEAN)
@pytest.mark.parametrize("encoding", SAVED_AS)
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_files_of_all_editors_are_read_alike(format: str, encoding: str, line_end: str) -> None:
    text = CLEAN[format]
    clean = read_document(format, text.encode())
    assert flatten(clean[0])["name"] == "Zoë"
    assert read_document(format, text.replace("\n", line_end).encode(encoding)) == clean


def test_old_code_pages_are_refused() -> None:
    for format, content in (
        ("properties", "a=1\rb=Zoë".encode("latin-1")),
        ("yaml", "a: 1\nb: Zoë".encode("cp1252")),
        ("properties", "a=1\nb=“x”".encode("cp1252")),
        ("json", '{"a":\n"€"}'.encode("cp1252")),
    ):
        with pytest.raises(InvalidDocument, match=r"^line 2: the text is not UTF-8"):
            read_document(format, content)


@pytest.mark.parametrize(
    ("format", "content", "message"),
    [
        ("yaml", b"a: 1\nb: 2\na: 3", "line 3: the key a is there twice"),
        ("yaml", b"a:\n\tb: 1", "line 2: .*indent with spaces"),
        ("yaml", "a:\u00a0x\nb: 1".encode(), "no-break space"),
        ("yaml", b"a: &x [*x]", "line 1: the value of an anchor contains itself"),
        ("yaml", b"a: 1\nb: *x", "line 2: .*anchor"),
        ("yaml", b"a: !!python/object:os.system x", "line 1: a tag is unknown"),
        ("yaml", b"- 1", "must be a mapping"),
        ("yaml", b"a: " + b"[" * 100_000, "nest"),
        ("yaml", b"a: x\nb: y\0", "line 2: there is a NUL"),
        ("json", b'{"a": 1,\n "a": 2}', "the key a is there twice"),
        ("json", b'{"a":\n1,}', "line 2: "),
        ("json", b'{"a": 1,\nb}', "line 2: "),
        ("json", b'{"a": NaN}', "NaN"),
        ("json", b'{"a": 1 // why\n}', "line 1: JSON has no comments"),
        ("json", b'{\n/* why */ "a": 1}', "line 2: JSON has no comments"),
        ("json", b'# why\n{"a": 1}', "line 1: JSON has no comments"),
        ("json", b'{"a":' * 100_000, "nest"),
        ("json", b'{"a": ' + b"1" * 10_000 + b"}", "digits"),
        ("toml", b"a = 1\nb = \n", "line 2: "),
        ("properties", b"a=1\nb=\\u12", "line 2: "),
    ],
)
def test_errors_name_the_line_and_the_mistake(format: str, content: bytes, message: str) -> None:
    with pytest.raises(InvalidDocument, match=message):
        read_document(format, content)


def test_aliases_can_not_stand_for_billions_of_values() -> None:
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{i}: &a{i} [{', '.join([f'*a{i - 1}'] * 10)}]" for i in range(1, 12)]
    began = time.process_time()
    with pytest.raises(InvalidDocument, match="more than 100000 values"):
        read_document("yaml", "\n".join(lines).encode())
    assert time.process_time() - began < 1


def test_yaml_is_read_as_spring_reads_it() -> None:
    text = b"""
on: 1
flags: [yes, No, "yes", ~, ]
day: 2026-01-31
octal: 010
time: 1:30
small: 1.5e-3
base: &base {a: 1, b: 2}
more: {<<: *base, b: 3}
"""
    assert flatten(read_document("yaml", text)[0]) == {
        "[true]": 1,
        "flags[0]": True,
        "flags[1]": False,
        "flags[2]": "yes",
        "flags[3]": None,
        "day": "2026-01-31",
        "octal": 8,
        "time": 90,
        "small": 0.0015,
        "base.a": 1,
        "base.b": 2,
        "more.a": 1,
        "more.b": 3,
    }


def test_a_long_number_of_base_60() -> None:
    assert read_document("yaml", b"a: 1" + b":0" * 400) == [{"a": 60**400}]


def test_properties_and_documents_are_the_same() -> None:
    document = {"a": {"b": [1, {"c": [[2]]}], "d": [], "e": {}}, "f": None}
    assert nest(flatten(document)) == document
    levels = {"logging.level.org": "INFO", "logging.level.org.web": "DEBUG"}
    assert nest(levels) == {"logging": {"level": {"org": "INFO", "org.web": "DEBUG"}}}
    assert nest(dict(reversed(levels.items()))) == nest(levels)
    for odd in (".a", "a..b", "a[", "a]b", ""):
        assert nest({odd: 1}) == {odd: 1}


def test_lists_are_replaced_as_a_whole() -> None:
    low = {"a[0]": 1, "a[1]": 2, "b": 1, "c[0]": 1, "d": 1}
    assert merge([{"a[0]": 3, "b[0]": 2, "c": []}, low]) == {"a[0]": 3, "b[0]": 2, "c": [], "d": 1}
