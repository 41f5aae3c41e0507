"""Header blocks: which requests RFC 9113, section 8, forbids, and that cached blocks equal freshly decoded ones."""

import contextlib

import hpack
import hyperframe.frame as hf
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_common.http2 import ErrorCode, Headers, Http2Limits
from coordinator_common.http2.errors import ConnectionFailure, HeaderListTooLarge, Malformed
from coordinator_common.http2.headers import BlockReader, FieldChecker
from tests.unit.common.http2.dialogue import REQUEST, Dialogue, Fields, replaced
from tests.unit.common.http2.rules import Parts, Passes, Resets, Rule, numbered, opened, raw

MALFORMED = Resets(ErrorCode.PROTOCOL_ERROR)
OPENS = Passes("Headers")


def request(section: str, text: str, outcome: Resets | Passes, fields: Fields) -> Rule:
    return Rule(section, text, outcome, lambda dialogue: [dialogue.headers(1, fields)])


def extra(section: str, text: str, outcome: Resets | Passes, *more: tuple[bytes, bytes]) -> Rule:
    return request(section, text, outcome, replaced(more=more))


def ends(dialogue: Dialogue, fields: Fields, end: bool = True) -> Parts:
    return opened(dialogue, dialogue.headers(1, fields, end=end))


def announces(dialogue: Dialogue, size: int, *parts: hf.Frame | bytes, end: bool = False) -> Parts:
    length = (b"content-length", b"%d" % size)
    return [dialogue.headers(1, replaced(more=[length]), end=end), *parts]


RULES = [
    request("8.1", "a request", OPENS, REQUEST),
    Rule("8.1", "trailers", Passes("Trailers"), lambda d: ends(d, [(b"x", b"y")])),
    Rule("8.1", "trailers that don't end", MALFORMED, lambda d: ends(d, [(b"x", b"y")], end=False)),
    Rule("8.1", "trailers with a pseudo field", MALFORMED, lambda d: ends(d, [(b":path", b"/")])),
    Rule("8.1", "empty trailers", Passes("Trailers"), lambda d: opened(d, raw(1, 5, 1))),
    request("8.1.1", "no fields at all", MALFORMED, []),
    Rule(
        "8.1.1",
        "the announced length",
        Passes("Headers Content"),
        lambda d: announces(d, 3, raw(0, 1, 1, b"abc")),
    ),
    Rule(
        "8.1.1", "less than announced", MALFORMED, lambda d: announces(d, 4, raw(0, 1, 1, b"abc"))
    ),
    Rule(
        "8.1.1", "more than announced", MALFORMED, lambda d: announces(d, 2, raw(0, 0, 1, b"abc"))
    ),
    Rule("8.1.1", "nothing though announced", MALFORMED, lambda d: announces(d, 2, end=True)),
    Rule(
        "8.1.1",
        "less than announced, and trailers",
        MALFORMED,
        lambda d: announces(d, 2, raw(1, 5, 1, b"\x00\x01x\x01y")),
    ),
    Rule(
        "8.1.1",
        "nothing announced and nothing sent",
        Passes("Headers"),
        lambda d: announces(d, 0, end=True),
    ),
    Rule(
        "8.1.1",
        "padding is no content",
        Passes("Headers Content"),
        lambda d: announces(d, 2, raw(0, 9, 1, b"\x02ab\0\0")),
    ),
    extra("8.1.1", "a length that is no number", MALFORMED, (b"content-length", b"3x")),
    extra("8.1.1", "a negative length", MALFORMED, (b"content-length", b"-3")),
    extra("8.1.1", "an enormous length", MALFORMED, (b"content-length", b"9" * 30)),
    extra("8.1.1", "two lengths", MALFORMED, (b"content-length", b"1"), (b"content-length", b"2")),
    extra("8.2.1", "an upper case name", MALFORMED, (b"Name", b"x")),
    extra("8.2.1", "a name with a blank", MALFORMED, (b"na me", b"x")),
    extra("8.2.1", "a name with a control", MALFORMED, (b"na\x01me", b"x")),
    extra("8.2.1", "a name above ASCII", MALFORMED, (b"na\xffme", b"x")),
    extra("8.2.1", "a name with DEL", MALFORMED, (b"na\x7fme", b"x")),
    extra("8.2.1", "a name with a colon", MALFORMED, (b"na:me", b"x")),
    extra("8.2.1", "an empty name", MALFORMED, (b"", b"x")),
    extra("8.2.1", "a value with NUL", MALFORMED, (b"name", b"x\0y")),
    extra("8.2.1", "a value with CR", MALFORMED, (b"name", b"x\ry")),
    extra("8.2.1", "a value with LF", MALFORMED, (b"name", b"xy\n")),
    extra("8.2.1", "a value that begins with a blank", MALFORMED, (b"name", b" x")),
    extra("8.2.1", "a value that ends with a tab", MALFORMED, (b"name", b"x\t")),
    extra("8.2.1", "an empty value", OPENS, (b"name", b"")),
    extra("8.2.1", "a value above ASCII", OPENS, (b"name", b"\xff x\xfe")),
    request("8.2.1", "a pseudo field with LF", MALFORMED, replaced((b":path", b"/a\nb"))),
    extra("8.2.2", "connection", MALFORMED, (b"connection", b"close")),
    extra("8.2.2", "proxy-connection", MALFORMED, (b"proxy-connection", b"close")),
    extra("8.2.2", "keep-alive", MALFORMED, (b"keep-alive", b"1")),
    extra("8.2.2", "transfer-encoding", MALFORMED, (b"transfer-encoding", b"chunked")),
    extra("8.2.2", "upgrade", MALFORMED, (b"upgrade", b"h2c")),
    request("8.2.2", "te other than trailers", MALFORMED, replaced((b"te", b"gzip"))),
    request("8.2.2", "te with more than trailers", MALFORMED, replaced((b"te", b"trailers, gzip"))),
    request("8.2.2", "no te", OPENS, replaced((b"te", None))),
    Rule(
        "8.2.2", "connection in trailers", MALFORMED, lambda d: ends(d, [(b"connection", b"close")])
    ),
    extra("8.2.3", "cookie crumbs", OPENS, (b"cookie", b"a=1"), (b"cookie", b"b=2")),
    request("8.3", "an unknown pseudo field", MALFORMED, [(b":what", b"x"), *REQUEST]),
    request("8.3", "a pseudo field of replies", MALFORMED, [(b":status", b"200"), *REQUEST]),
    request("8.3", "a pseudo field after others", MALFORMED, [*REQUEST[1:], REQUEST[0]]),
    request("8.3", "a pseudo field twice", MALFORMED, [REQUEST[0], *REQUEST]),
    request("8.3.1", "no method", MALFORMED, replaced((b":method", None))),
    request("8.3.1", "an empty method", MALFORMED, replaced((b":method", b""))),
    request("8.3.1", "a method that is no token", MALFORMED, replaced((b":method", b"PO ST"))),
    request("8.3.1", "no scheme", MALFORMED, replaced((b":scheme", None))),
    request("8.3.1", "no path", MALFORMED, replaced((b":path", None))),
    request("8.3.1", "an empty path", MALFORMED, replaced((b":path", b""))),
    request("8.3.1", "a path without a slash", MALFORMED, replaced((b":path", b"pkg.Service"))),
    request("8.3.1", "OPTIONS of all", OPENS, replaced((b":method", b"OPTIONS"), (b":path", b"*"))),
    request("8.3.1", "no authority", OPENS, replaced((b":authority", None))),
    request("8.3.1", "an authority with a user", MALFORMED, replaced((b":authority", b"me@host"))),
    extra("8.3.1", "the host again", OPENS, (b"host", b"LocalHost")),
    extra("8.3.1", "another host", MALFORMED, (b"host", b"elsewhere")),
    request("8.5", "CONNECT", OPENS, [(b":method", b"CONNECT"), (b":authority", b"a:1")]),
    request("8.5", "CONNECT with a path", MALFORMED, replaced((b":method", b"CONNECT"))),
    request("8.5", "CONNECT to nowhere", MALFORMED, [(b":method", b"CONNECT")]),
    request(
        "8.5",
        "CONNECT of a protocol",
        MALFORMED,
        replaced((b":method", b"CONNECT"), more=[(b":protocol", b"x")]),
    ),
]


@pytest.mark.parametrize("rule", numbered(201, RULES))
def test_rule(rule: Rule) -> None:
    rule.check()


def test_malformed_requests_are_counted_and_update_the_table() -> None:
    dialogue = Dialogue()
    bad = dialogue.headers(1, [*REQUEST, (b"Bad", b"field")])
    for event in dialogue.send(bad, dialogue.headers(3), dialogue.headers(5)):
        assert isinstance(event, Headers)
        assert event.block.fields == tuple(REQUEST)
    assert dialogue.counters.totals["malformed_blocks"] == 1


def test_valid_fields_are_checked_once() -> None:
    checker = FieldChecker()
    first, again = checker.make_request(REQUEST), checker.make_request(REQUEST)
    assert first is not again and first.fields == again.fields
    with pytest.raises(Malformed):
        checker.make_trailers(REQUEST)
    checker.make_trailers(REQUEST[4:])


INDEXED = b"\x83\x86\x44\x02/a"
"""POST, http, and a path that is added to the table."""


def test_blocks_are_cached_while_the_table_is_unchanged() -> None:
    reader = BlockReader(Http2Limits())
    first = reader.read_request(INDEXED)
    assert reader.read_request(INDEXED) is not first, "it changes the table"
    kept = reader.read_request(b"\x83\x86\xbe")
    assert reader.read_request(b"\x83\x86\xbe") is kept
    assert kept.fields == first.fields


@pytest.mark.parametrize("change", [INDEXED, b"\x20\x83\x86\x84", b"\x83\x86\x84\x40\x01X\x01y"])
def test_the_cache_is_cleared_when_the_table_changes(change: bytes) -> None:
    reader = BlockReader(Http2Limits())
    reader.read_request(b"\x83\x86\x44\x02/b\x40\x01x\x01y")
    kept = reader.read_request(b"\x83\x86\xbf\xbe")
    assert reader.read_request(b"\x83\x86\xbf\xbe") is kept
    reader.skip(change)
    with contextlib.suppress(ConnectionFailure, Malformed):
        assert reader.read_request(b"\x83\x86\xbf\xbe").fields != kept.fields


def test_refused_blocks_are_not_cached() -> None:
    reader = BlockReader(Http2Limits(header_list_size_bytes_max=200))
    for _ in range(2):
        with pytest.raises(Malformed):
            reader.read_request(b"\x83")
        with pytest.raises(HeaderListTooLarge):
            reader.read_request(b"\x83" * 10)
    with pytest.raises(Malformed):
        reader.read_trailers(b"\x83")
    reader.skip(b"\x83")
    with pytest.raises(ConnectionFailure):
        reader.skip(b"\xff")


def test_the_cache_is_bounded() -> None:
    limits = Http2Limits(block_cache_entries_max=5, block_cache_size_bytes_max=2_000)
    reader = BlockReader(limits)
    for number in range(100):
        reader.read_request(b"\x83\x86\x04\x03/%02d" % number)
        assert len(reader._heads) <= 5
    for number in range(100):
        reader.read_request(b"\x83\x86\x04\x7d/" + b"%0124d" % number)
        assert reader._cache_size_bytes <= 2_000
    reader.read_request(b"\x83\x86\x04\x7f\xff\x1f/" + bytes(4_221).replace(b"\0", b"x"))
    assert reader._cache_size_bytes <= 2_000, "a block that is too large is not cached"


EXTRA: st.SearchStrategy[Fields] = st.lists(
    st.sampled_from(
        [(b"a", b"1"), (b"a", b"2"), (b"b", b"1" * 900), (b"c", b"3"), (b"d", b"x" * 2_000)]
    ),
    max_size=4,
)


@pytest.mark.ci
@given(
    st.lists(st.tuples(EXTRA, st.none() | st.sampled_from([0, 100, 4096])), max_size=40), st.data()
)
def test_cached_blocks_equal_those_decoded_by_hpack(
    steps: list[tuple[Fields, int | None]], draw: st.DataObject
) -> None:
    encoder, witness = hpack.Encoder(), hpack.Decoder()
    reader = BlockReader(Http2Limits(block_cache_entries_max=4))
    for extra, size in steps:
        if size is not None:
            encoder.header_table_size = size
        never_indexed = draw.draw(st.booleans())
        block = encoder.encode([(name, value, never_indexed) for name, value in REQUEST + extra])
        expected = [(field[0], field[1]) for field in witness.decode(block, raw=True)]
        assert list(reader.read_request(block).fields) == expected == REQUEST + extra
