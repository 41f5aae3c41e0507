"""Prepares source code for searching its messages."""

from __future__ import annotations

import re


def joined(source: str) -> str:
    """Joins strings that continue on the next line."""
    return re.sub(r'"\n +f?"', "", source)
