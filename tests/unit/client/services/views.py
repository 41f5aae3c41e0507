"""Reads views of services."""

import coordinator_client
from coordinator_client import aio


def ids(view: aio.ServiceView | coordinator_client.ServiceView) -> list[str]:
    return [instance.id for instance in view.instances()]
