"""Fuzz target: the Retry-After header in the response to a webhook."""

from coordinator.features.webhooks.sender import retry_after_s
from tests.fuzz.target import Target


def check_retry_after(content: bytes) -> None:
    value, _, date = content.decode(errors="surrogateescape").partition("\n")
    assert retry_after_s({"Retry-After": value, "Date": date}) >= 0


def seeds() -> list[bytes]:
    return [
        b"120",
        b"Sun, 06 Nov 1994 08:49:37 GMT\nSunday, 06-Nov-94 08:00:00 GMT",
        b"Sun Nov  6 08:49:37 1994\nSun, 06 Nov 1994 08:49:37 +0100",
    ]


TARGETS = [Target("retry_after", check_retry_after, seeds)]
