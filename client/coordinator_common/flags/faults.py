"""The exception for an invalid flag definition."""

from __future__ import annotations


class Fault(Exception):
    """A definition can't be used; the message says where and why."""
