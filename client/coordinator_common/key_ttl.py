"""The metadata that marks a session which exists only to give keys a TTL."""

MARK = ("purpose", "the TTL of a key")
"""The name and value of the metadata entry. The leader ends a session with this entry once it owns no key.

Stored sessions and the clients of 0.8.0 have the same entry, so it must not change.
"""
