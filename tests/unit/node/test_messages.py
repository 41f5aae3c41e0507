"""Messages between nodes can be encoded and decoded; invalid ones are rejected."""

import contextlib
import hashlib
import math

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from coordinator.node.messages import (
    ConfirmingKeepAlive,
    ConnectionLost,
    DigestReport,
    DiskReport,
    Forward,
    KeepAlive,
    KeepAliveReply,
    Message,
    Refused,
    Renewal,
    decode_message,
    encode_message,
)
from coordinator_common.diagnosis import facts


@pytest.mark.parametrize(
    "message",
    [
        Forward(3, 4, (msgspec.Raw(b"\x01"), msgspec.Raw(b"\x02"))),
        Refused((1, 2), True),
        Refused((1, 2), no_space="full"),
        DigestReport(7, "ab"),
        DiskReport(True, 5),
        KeepAlive(1, (2, 3), (0, -1)),
        ConfirmingKeepAlive(1, (2, 3), (0, -1), 1),
        KeepAliveReply(1, (Renewal(0), Renewal(5, 6))),
        ConnectionLost(((1, 2),)),
        KeepAliveReply(1, None),
    ],
)
def test_messages_round_trip(message: Message) -> None:
    assert encode_message(decode_message(encode_message(message))) == encode_message(message)


@given(st.binary(max_size=200))
@example(b"\x92\xa1\xff\x01")
def test_invalid_messages_raise_only_documented_errors(junk: bytes) -> None:
    with contextlib.suppress(ValueError, RecursionError):
        decode_message(junk)


def test_a_health_report_has_the_bytes_of_release_0_8_0() -> None:
    vitals = facts.Vitals(
        certificates=(facts.Certificate(),),
        backups=facts.Backups(),
        postponements=(facts.Postponement(),),
        large_ranges=(facts.LargeRange(),),
        skipped_keys=(facts.SkippedKey(),),
        tight_limits=(facts.TightLimit(),),
    )
    fields = msgspec.msgpack.decode(msgspec.msgpack.encode(vitals))
    # The report is a map, and members ignore the fields that they don't know.
    del fields["client_certificates"], fields["dns_refusal"]
    assert hashlib.sha256(msgspec.msgpack.encode(fields)).hexdigest()[:16] == "90218983afd3e750"


@pytest.mark.parametrize(
    "fields",
    [{"time_s": math.inf}, {"tight_limits": [{"used": -1}]}, {"backups": {"newest_s": math.nan}}],
)
def test_a_health_report_with_extreme_numbers_is_refused(fields: dict[str, object]) -> None:
    with pytest.raises(msgspec.ValidationError):
        msgspec.msgpack.decode(msgspec.msgpack.encode(fields), type=facts.Vitals)
