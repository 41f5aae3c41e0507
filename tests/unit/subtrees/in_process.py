"""Calls the service for subtrees without a connection."""

from __future__ import annotations


class InProcess:
    """Stands in for the worker processes, which are slow to start."""

    async def run(self, user, function, *arguments, limit_s):
        return function(*arguments)
