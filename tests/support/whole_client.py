"""Loads all parts of the client library and of `coordctl`, for processes that are forked from this one."""

import coordinator_client
from coordinator_client import aio
from coordinator_client.cli.commands import root

LOADED = (
    [getattr(variant, name) for variant in (coordinator_client, aio) for name in variant.__all__],
    list(root.commands.values()),
)
