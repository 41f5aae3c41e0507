"""Rules of an RFC as rows of a table: the section, what a client does, and the outcome."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import hyperframe.frame as hf
import pytest

from coordinator_common.http2 import ErrorCode, Http2Limits
from coordinator_common.http2.frames import FRAME_HEADER, PREFACE
from tests.unit.common.http2.dialogue import Dialogue

Parts = Sequence[hf.Frame | bytes]


@dataclass(frozen=True)
class Dies:
    """The connection ends with this code."""

    code: ErrorCode

    def check(self, dialogue: Dialogue, parts: Parts) -> None:
        dialogue.send(*parts)
        dialogue.expect_end(self.code)


@dataclass(frozen=True)
class Resets:
    """The stream ends with this code, and the connection continues."""

    code: ErrorCode
    stream_id: int = 1

    def check(self, dialogue: Dialogue, parts: Parts) -> None:
        dialogue.send(*parts)
        dialogue.expect_reset(self.code, self.stream_id)


@dataclass(frozen=True)
class Passes:
    """These events are returned, and the connection continues."""

    events: str = ""

    def check(self, dialogue: Dialogue, parts: Parts) -> None:
        events = dialogue.send(*parts)
        assert " ".join(type(event).__name__ for event in events) == self.events
        answered = {type(frame) for frame in dialogue.answers()}
        assert not answered & {hf.RstStreamFrame, hf.GoAwayFrame}
        dialogue.ping()


@dataclass(frozen=True)
class Rule:
    section: str
    text: str
    outcome: Dies | Resets | Passes
    build: Callable[[Dialogue], Parts]
    limits: Http2Limits = field(default_factory=Http2Limits)
    greet: bool = True

    def check(self) -> None:
        dialogue = Dialogue(self.limits, self.greet)
        self.outcome.check(dialogue, self.build(dialogue))


def numbered(first: int, rules: Sequence[Rule]) -> list[object]:
    """Parameters for a test, with ids such as `RFC9113-007-5.1-DATA_on_an_idle_stream`, numbered from `first` on."""
    return [
        pytest.param(rule, id=f"RFC9113-{number:03}-{rule.section}-{rule.text.replace(' ', '_')}")
        for number, rule in enumerate(rules, first)
    ]


def raw(kind: int, flags: int, stream_id: int, payload: bytes = b"") -> bytes:
    """A frame, valid or not."""
    return FRAME_HEADER.pack(len(payload) << 8 | kind, flags, stream_id) + payload


def opened(dialogue: Dialogue, *parts: hf.Frame | bytes, end: bool = False) -> Parts:
    """Opens stream 1, and returns `parts`, which are to be sent next."""
    dialogue.open(1, end=end)
    return parts


def closed(dialogue: Dialogue, *parts: hf.Frame | bytes) -> Parts:
    """Opens stream 1, ends it on both sides, and returns `parts`."""
    dialogue.open(1, end=True)
    assert dialogue.connection.send_response(1, b"\x88", b"x", b"\x88")
    dialogue.answers()
    return parts


def dropped(dialogue: Dialogue, *parts: hf.Frame | bytes) -> Parts:
    """Opens stream 1, lets the server reset it, and returns `parts`."""
    dialogue.open(1)
    assert dialogue.connection.reset(1, ErrorCode.CANCEL)
    dialogue.answers()
    return parts


def abandoned(dialogue: Dialogue, *parts: hf.Frame | bytes) -> Parts:
    """Opens stream 1, lets the client reset it, and returns `parts`."""
    dialogue.open(1)
    dialogue.send(hf.RstStreamFrame(1, 8))
    return parts


def prefaced(*parts: hf.Frame | bytes) -> Parts:
    """Returns the connection preface, followed by `parts`."""
    return (PREFACE, *parts)
