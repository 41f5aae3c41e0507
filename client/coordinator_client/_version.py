"""The version of the client library."""

__version__ = "0.9.0"
