"""Reads and writes the key with the settings of a service.

The settings contain the service's proxies: addresses that discovery returns in place of the service's instances.
"""

from collections.abc import Sequence

from coordinator_client import errors
from coordinator_client._async.core.connection import Connection
from coordinator_client._async.core.txn import Txn
from coordinator_client._async.core.writes import Writes
from coordinator_client._model.compares import Key
from coordinator_client._model.operations import Delete, Get, Put
from coordinator_client._model.values import KeyValue
from coordinator_client._services.instances import Instance
from coordinator_client._services.service_settings import settings_key, with_proxies

WRITE_ATTEMPTS_MAX = 10


async def write_proxies(
    connection: Connection, writes: Writes, service: str, proxies: Sequence[Instance]
) -> None:
    """Writes the proxies of a service, and does not change its other settings.

    Raises Unavailable if other programs change the settings during every attempt.
    """
    key = settings_key(service)
    for _ in range(WRITE_ATTEMPTS_MAX):
        found = await read_settings(connection, service)
        value = with_proxies(found, proxies)
        if value == (None if found is None else found.value):
            return
        # Changes that another program made since the read must not be lost.
        unchanged = Key(key).mod_revision == (0 if found is None else found.mod_revision)
        change = Delete(key) if value is None else Put(key, value)
        txn = Txn(connection, writes).when(unchanged).then(change)
        if (await txn.commit()).succeeded:
            return
    raise errors.Unavailable(
        f"the proxies of {service} were not written: other programs changed its settings {WRITE_ATTEMPTS_MAX} times"
    )


async def read_settings(connection: Connection, service: str) -> KeyValue | None:
    """Returns the key with the settings of a service; None if that key does not exist."""
    reading = Txn(connection, Writes(connection)).then(Get(settings_key(service)))
    found = (await reading.commit()).responses[0]
    return found if isinstance(found, KeyValue) else None
