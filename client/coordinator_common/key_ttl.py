"""The metadata that marks a session which exists only to give keys a TTL."""

MARK = ("purpose", "the TTL of a key")
"""The name and value of the metadata entry. The leader ends a session with this entry once it owns no key.

Clients of earlier releases store the same entry, so it must not change.
"""
