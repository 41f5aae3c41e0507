import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator_client._transport.request_heads import HEADS_MAX, RequestHeads, rounded_ms


def decoded(block: bytes) -> dict[bytes, bytes]:
    return dict(hpack.Decoder().decode(block, raw=True))


def test_a_head_has_the_fields_of_grpc() -> None:
    fields = decoded(RequestHeads("n1:2379", False).find("/s/M", (("token", "t"),), 5.0))
    assert list(fields)[:4] == [b":method", b":scheme", b":path", b":authority"]
    assert fields.pop(b"user-agent").startswith(b"coordinator-client/")
    assert fields == {
        b":method": b"POST",
        b":scheme": b"http",
        b":path": b"/s/M",
        b":authority": b"n1:2379",
        b"te": b"trailers",
        b"content-type": b"application/grpc",
        b"grpc-timeout": b"5000m",
        b"token": b"t",
    }
    encrypted = decoded(RequestHeads("n1", True).find("/s/M", None))
    assert encrypted[b":scheme"] == b"https" and b"grpc-timeout" not in encrypted


def test_heads_are_encoded_once_and_bounded() -> None:
    heads = RequestHeads("n1", False)
    assert heads.find("/s/M", None, 4.99999) is heads.find("/s/M", None, 5.0)
    for number in range(2 * HEADS_MAX):
        heads.find("/s/M", (("token", str(number)),))
        assert len(heads._heads) <= HEADS_MAX


@pytest.mark.ci
@given(st.floats(1e-6, 1e9))
def test_a_timeout_is_never_rounded_down(timeout_s: float) -> None:
    found = rounded_ms(timeout_s)
    assert found == 99_999_999 or timeout_s * 1000 <= found <= max(1, timeout_s * 1100 + 1)
    assert len(str(found).rstrip("0")) <= 2 or found == 99_999_999
