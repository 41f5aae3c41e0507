"""Patterns of channel names."""

from collections.abc import Generator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.node.channels.patterns import Pattern, Patterns, literal_start
from tests.support.clocks import cost_s


@pytest.mark.parametrize(
    ("pattern", "fits", "differs"),
    [
        (b"news", [b"news"], [b"new", b"newsx", b""]),
        (b"news.*", [b"news.", b"news.a.b", b"news.\n"], [b"news", b"xnews.a"]),
        (b"*", [b"a", b"\xff\n"], [b""]),
        (b"", [b""], [b"a"]),
        (b"h?llo", [b"hello", b"h\xffllo"], [b"hllo", b"heello"]),
        (b"h[ae]llo", [b"hallo", b"hello"], [b"hillo"]),
        (b"h[^e]llo", [b"hallo"], [b"hello"]),
        (b"h[c-a]llo", [b"hallo", b"hbllo"], [b"hdllo"]),
        (b"h\\*llo", [b"h*llo"], [b"hello"]),
        (b"[\\]a]", [b"]", b"a"], [b"\\"]),
        (b"a[bc", [b"ab", b"ac"], [b"a", b"a["]),
        (b"a[]", [], [b"a", b"a]"]),
        (b"a[^]", [b"ab"], [b"a"]),
        (b"a\\", [b"a\\"], [b"a"]),
        (b"*a*b", [b"ab", b"xaxbxb"], [b"ba", b"abx"]),
        (b"*aba", [b"ababa"], [b"abab"]),
        (b"a*a", [b"aa"], [b"a"]),
    ],
)
def test_the_rules_of_redis(pattern: bytes, fits: list[bytes], differs: list[bytes]) -> None:
    found = Pattern(pattern)
    assert [name for name in (*fits, *differs) if found.matches(name)] == fits


def matches(pattern: bytes, name: bytes) -> bool:
    """Matches by brute force. Supports only patterns without character sets."""
    if not pattern:
        return not name
    if pattern[:1] == b"*":
        return any(matches(pattern[1:], name[at:]) for at in range(len(name) + 1))
    return bool(name) and pattern[:1] in (b"?", name[:1]) and matches(pattern[1:], name[1:])


@given(
    st.text("ab?*", max_size=8).map(str.encode),
    st.text("ab", min_size=1, max_size=10).map(str.encode),
)
def test_one_attempt_finds_every_match(pattern: bytes, name: bytes) -> None:
    assert Pattern(pattern).matches(name) == matches(pattern, name)
    if matches(pattern, name):
        assert name.startswith(literal_start(pattern))


@pytest.mark.parametrize(
    "pattern",
    [
        b"*a" * 500 + b"b",
        b"*" + b"?" * 500 + b"b*",
        b"*" + b"a" * 900 + b"b",
        b"*[ab]" * 200 + b"c",
    ],
)
def test_no_pattern_takes_long(pattern: bytes) -> None:
    found = Pattern(pattern)
    assert not found.matches(b"a" * 1_000)
    assert cost_s(lambda: Pattern(pattern).matches(b"a" * 1_000)) < 0.2


def result_of(steps: Generator[int, None, Any]) -> Any:
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


def test_many_patterns() -> None:
    patterns = Patterns()
    for text in (b"*", b"user:1:*", b"user:2:*", b"user:?:x", b"user:1:x"):
        patterns.add(text)
    assert set(result_of(patterns.matching(b"user:1:x"))) == {
        b"*",
        b"user:1:*",
        b"user:?:x",
        b"user:1:x",
    }
    patterns.remove(b"user:1:*")
    patterns.remove(b"*")
    assert set(result_of(patterns.matching(b"user:1:x"))) == {b"user:?:x", b"user:1:x"}
    assert result_of(patterns.matching(b"a")) == ()


def test_only_patterns_that_may_match_are_tried() -> None:
    patterns = Patterns()
    for number in range(10_000):
        patterns.add(b"user:%04d:*" % number)
    assert len([*patterns.matching(b"user:0007:x")]) == 1


def test_a_change_during_a_search_is_not_overlooked() -> None:
    patterns = Patterns()
    patterns.add(b"a*")
    search = patterns.matching(b"ab")
    next(search)
    patterns.add(b"*b")
    result_of(search)
    assert set(result_of(patterns.matching(b"ab"))) == {b"a*", b"*b"}
