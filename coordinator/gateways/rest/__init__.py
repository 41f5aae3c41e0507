"""The HTTP API: keys, changes and services for `curl`, scripts and web pages (docs/guides/http.md).

It calls the same functions as the native API, with the node of the user, and has no rules of its own about keys.
"""
