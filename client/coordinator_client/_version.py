"""The version of the client library."""

__version__ = "0.7.0"
