"""The HTTP API: keys, changes and services for `curl`, scripts and web pages (docs/guides/http.md).

The endpoints call the same functions as the native API, with the caller's rights. So keys behave the same in both APIs.
"""
