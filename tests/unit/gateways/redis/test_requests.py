"""Parsing requests that are split anywhere."""

import itertools
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.gateways.redis import requests
from coordinator.gateways.redis.requests import ProtocolError, RequestReader


def read(*pieces: bytes, trusted: bool = True) -> list[list[bytes] | str]:
    """Returns the requests in some pieces of input, and the error at the end if there is one."""
    reader = RequestReader(1_000)
    reader.trusted = trusted
    found: list[list[bytes] | str] = []
    for piece in pieces:
        reader.feed(piece)
        try:
            while (request := reader.next()) is not None:
                found.append(["oversized"] if request.oversized else [*request])
        except ProtocolError as error:
            return [*found, str(error)]
    return found


def encoded(words: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


@pytest.mark.ci
@given(
    st.lists(st.lists(st.binary(max_size=1_200), min_size=1, max_size=5), max_size=5),
    st.lists(st.integers(0, 5_000)),
)
def test_requests_can_be_split_anywhere(sent: list[list[bytes]], cuts: list[int]) -> None:
    content = b"PING\r\n" + b"".join(map(encoded, sent)) + b"*0\r\n\r\nlast one\n"
    places = sorted({0, len(content), *(cut % (len(content) + 1) for cut in cuts)})
    pieces = [content[a:b] for a, b in itertools.pairwise(places)]
    expected = [["oversized"] if any(len(w) > 1_000 for w in words) else words for words in sent]
    assert read(*pieces) == [[b"PING"], *expected, [b"last", b"one"]]


@given(st.lists(st.binary()))
def test_words_in_quotes(words: list[bytes]) -> None:
    line = b" ".join(b'"%s"' % b"".join(b"\\x%02x" % each for each in word) for word in words)
    assert read(line + b"\r\n") == ([words] if words else [])


@pytest.mark.parametrize(
    ("sent", "error"),
    [
        (b"*x\r\n", "invalid multibulk length"),
        (b"*01\r\n", "invalid multibulk length"),
        (b"*2000000\r\n", "invalid multibulk length"),
        (b"*1\r\n:3\r\n", "expected '$', got ':'"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*1\r\n$999999999999\r\n", "invalid bulk length"),
        (b'PING "a\r\n', "unbalanced quotes in request"),
        (b"PING 'a'b\r\n", "unbalanced quotes in request"),
        (b"x" * 70_000, "too big inline request"),
        (b"*" + b"1" * 70_000, "too big multibulk count string"),
        (b"*1\r\n$" + b"1" * 70_000, "too big bulk count string"),
        (encoded([b"x" * 1_000] * 20_000), "too big request"),
    ],
)
def test_invalid_requests(sent: bytes, error: str) -> None:
    assert read(b"PING\r\n" + sent) == [[b"PING"], error]


def test_clients_without_a_user_may_only_send_little() -> None:
    assert read(encoded([b"x"] * 11), trusted=False) == ["unauthenticated multibulk length"]
    assert read(b"*1\r\n$20000\r\n", trusted=False) == ["unauthenticated bulk length"]
    assert read(encoded([b"x"] * 10), trusted=False) == [[b"x"] * 10]


def test_a_string_that_is_too_large_takes_no_memory() -> None:
    reader = RequestReader(1_000)
    reader.feed(b"*2\r\n$1\r\na\r\n$10000000\r\n")
    for _ in range(100):
        reader.feed(bytes(100_000))
        assert reader.next() is None and not reader.unread_bytes
    reader.feed(b"\r\nPING\n")
    request = reader.next()
    assert request is not None and request.oversized == 10_000_000 and request == [b"a"]
    assert reader.next() == [b"PING"]
    assert requests.SKIPPED_SIZE_BYTES_MAX > 10_000_000


def test_the_shortcut_for_small_requests_changes_no_result():
    chance = random.Random(1)

    def read(data, step):
        reader, found = RequestReader(100), []
        try:
            for start in range(0, len(data), step):
                reader.feed(data[start : start + step])
                found.extend((each, each.oversized) for each in iter(reader.next, None))
        except ProtocolError as error:
            found.append(str(error))
        return found

    for _ in range(300):
        data = bytearray()
        for count in chance.choices(range(12), k=3):
            data += b"*%d\r\n" % count
            for string in chance.choices(
                (b"", b"a", b"$1", b"\r", b"a\r\n$1\r\nb", b"x" * 101), k=count
            ):
                data += b"$%d\r\n%b\r\n" % (len(string), string)
        data[chance.randrange(len(data))] = chance.choice(b"\r\n$*01")
        assert read(bytes(data), len(data)) == read(bytes(data), 1)
