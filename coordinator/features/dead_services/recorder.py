"""Stores a record for each service that has lost all its instances through failures (a dead service).

A record is deleted when an operator dismisses it. See also `catalog/writing/dead_services.py`.
"""

import asyncio
import contextlib
from collections.abc import Callable

import structlog
from msgspec.structs import replace

from coordinator.access.changes import change
from coordinator.audit.entries import host_of
from coordinator.audit.log import AuditLog
from coordinator.catalog.encoding import check_service_field
from coordinator.catalog.reading import listing
from coordinator.catalog.writing import writes
from coordinator.catalog.writing.dead_services import CURSOR, record_key
from coordinator.errors import RequestError, invalid
from coordinator.plugins.interface import User
from coordinator.state.commands import DeleteRange, Put, Selector, Txn

PERIOD_S = 1.0

log = structlog.get_logger()


class Recorder:
    """Records dead services. It runs on every member, and whichever comes first writes the record."""

    def __init__(self, system: User, audit: AuditLog) -> None:
        self._node = system.node
        self._catalog = system.catalog
        self._audit = audit

    async def run(self) -> None:
        """Keeps the records up to date, until the task is cancelled."""
        done = None
        while True:
            await asyncio.sleep(PERIOD_S)
            now = self._catalog.defined_at, self._node.state.last_change_of(CURSOR)
            if self._catalog.ready and now != done:
                # The write fails if the cluster has no majority or no space. It is then retried in the next period.
                # Until it succeeds, this node reports the dead service from memory.
                with contextlib.suppress(RequestError):
                    while self._catalog.dead_records().next_write() is not None:
                        await self._write(self._node.timing.deadline())
                    done = now

    async def _write(self, deadline: float) -> None:
        await listing.catch_up(self._node, self._catalog, deadline, local=False)
        records = self._catalog.dead_records()
        if (txn := records.next_write()) is None:
            return
        if (await writes.run(self._node, txn, None, deadline)).result.succeeded:
            stored = {op.key for op in txn.success if isinstance(op, Put)}
            for name, death in records.all().items():
                if record_key(name) in stored:
                    log.info(
                        "service died",
                        service=name,
                        name=death.name,
                        cause=death.cause,
                        revision=death.revision,
                    )

    async def dismiss(
        self,
        user: User,
        peer: str,
        name: str,
        deadline: float,
        check: Callable[[int], None] = lambda revision: None,
    ) -> bool:
        """Stops reporting a service as dead, and returns whether its record was deleted. Raises RequestError.

        `check` gets the revision at which the service died, and raises an error to refuse the dismissal.
        """
        user.node.require_user()
        if not (service := check_service_field(name)):
            raise invalid("service", "is empty")
        await listing.catch_up(user.node, user.catalog, deadline, local=False)
        user.catalog.require_operator(service)
        while self._catalog.dead_records().is_new(service):
            await self._write(deadline)
        if (death := user.catalog.dead().get(service)) is None:
            return False
        check(death.revision)
        key = record_key(service)
        txn = Txn((writes.as_found(key, self._node.state.get(key)),), (DeleteRange(Selector(key)),))
        dismissed = (await writes.run(self._node, txn, None, deadline)).result.succeeded
        if dismissed:
            event = change("dismiss service", service=service)
            self._audit.record(replace(event, user=user.node.user, client=host_of(peer)))
        return dismissed
