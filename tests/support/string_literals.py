"""Prepares source code for searching its messages."""

import re


def joined(source: str) -> str:
    """Joins strings that continue on the next line."""
    return re.sub(r'"\n +f?"', "", source)
