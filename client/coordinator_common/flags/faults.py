"""The exception for an invalid flag definition."""


class Fault(Exception):
    """A definition can't be used; the message says where and why."""
