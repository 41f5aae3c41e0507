"""Converts between session ids and the UUIDs that Consul's clients see. A UUID is the id followed by its hash."""

import hashlib
import re
import uuid

from coordinator.gateways.consul.errors import ConsulError

UNKNOWN = 1 << 63
"""The id that `session_in` returns for a text that `uuid_of` did not make. No real Consul session has this id."""
UUID = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


def uuid_of(session: int) -> str:
    """Returns the UUID of a session, or an empty string if `session` is 0."""
    if not session:
        return ""
    head = session.to_bytes(8)
    return str(uuid.UUID(bytes=head + hashlib.blake2b(head, digest_size=8).digest()))


def session_in(text: str) -> int:
    """Returns the session id in a UUID. Returns 0 for an empty text, and UNKNOWN unless `uuid_of` made the text."""
    if not text:
        return 0
    session = uuid.UUID(text).int >> 64 if UUID.fullmatch(text) else 0
    return session if uuid_of(session) == text.lower() else UNKNOWN


def malformed(text: str) -> ConsulError | None:
    """Returns Consul's error if a text is not a UUID, and otherwise None."""
    # Consul checks the length but does not require the dashes, so 36 hex digits are accepted too.
    if UUID.fullmatch(text) or re.fullmatch("[0-9a-fA-F]{36}", text):
        return None
    why = "UUID must be 36 characters" if len(text) != 36 else "Invalid UUID"
    return ConsulError(500, f"failed session lookup: index error: {why}")
