"""Calls the service for subtrees without a connection."""


class InProcess:
    """Stands in for the worker processes, which are slow to start."""

    async def run(self, user, function, *arguments, limit_s):
        return function(*arguments)
