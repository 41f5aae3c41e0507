"""The HTTP API: keys, changes and services for `curl`, scripts and web pages (docs/guides/http.md).

It translates requests to the native API and to the node of their user, and has no rules of its own about keys.
"""
