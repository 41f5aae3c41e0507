"""Parses endpoints that are written as URLs, such as `https://host:port`."""

from __future__ import annotations

import re

_URL = re.compile(r"(?<![^,\s])(https?)://([^,\s/@?#]+)/?(?![^,\s])", re.IGNORECASE)


def without_schemes(endpoints: str) -> tuple[str, bool]:
    """Returns endpoints without `http://` and `https://`, and whether the caller must use TLS for all of them.

    `http://` never turns TLS off. A URL with a user, a path or another scheme stays as it is, and is not a valid
    address.
    """
    schemes = {found[1].lower() for found in _URL.finditer(endpoints)}
    return _URL.sub(r"\2", endpoints), "https" in schemes
