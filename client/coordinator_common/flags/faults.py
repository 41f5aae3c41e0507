"""What is wrong with a definition."""

from __future__ import annotations


class Fault(Exception):
    """A definition can't be used; the message says where and why."""
