"""The version of the client library."""

__version__ = "0.6.0"
