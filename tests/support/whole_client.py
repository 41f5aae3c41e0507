"""Loads all parts of the client library and of `coordctl`, so that forked processes need not import them."""

import coordinator_client
from coordctl.commands import root
from coordinator_client import aio

LOADED = (
    [getattr(variant, name) for variant in (coordinator_client, aio) for name in variant.__all__],
    list(root.commands.values()),
)
