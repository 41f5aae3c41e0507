# Generated from coordinator_client/_async/services/discovery.py by scripts/unasync.py; edit that file instead.
"""Views of services: local copies of the instances of one or several services, which a watch keeps up to date."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Self

from coordinator_client import errors
from coordinator_client._model.values import EventBatch
from coordinator_client._model.watch_cursor import StaleSnapshot
from coordinator_client._process import signals
from coordinator_client._services import absence
from coordinator_client._services.ejection import Ejection
from coordinator_client._services.instances import Instance, validate_service
from coordinator_client._services.service_table import (
    Change,
    ChangeBuffer,
    ServiceTable,
    ServiceTables,
)
from coordinator_client._sync.core.cleanup import OnFailure
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.watch import Watch, fallback_deadline, next_batch
from coordinator_client._sync.views.live_view import LiveView, OnError, Reader
from coordinator_common import lazy, validation
from coordinator_common.logs import log as _log
from coordinator_common.services import service_rules

if TYPE_CHECKING:
    from coordinator_client._services import balancing
    from coordinator_client._services.stored_views import StoredView
    from coordinator_client._sync.views.view_saver import ViewSaver
else:
    balancing = lazy.Module("._services.balancing")

FILL_TIMEOUT_S = 10.0


class Changes(Reader[Change]):
    """An iterator over the changes of a service's instances; made by iterating over a ServiceView.

    The iterator starts with one `added` change for every existing instance. If a reader falls behind, the changes that
    it missed are merged into one change for each instance.
    """


def _first_snapshot(
    watch: Watch, title: str, wait_s: float | None = None, stored: StoredView | None = None
) -> EventBatch:
    """Returns the snapshot with which a view opens.

    That is an up-to-date snapshot if one arrives before the `fallback_deadline`. Otherwise it is the newest stale
    snapshot, which comes from the file (`stored`) or from a node that is cut off from the majority.
    """
    if stored is None:
        watch.open()
        best = watch._fill(FILL_TIMEOUT_S)
    else:
        best = StaleSnapshot(stored.revision, snapshot=True, kvs=stored.kvs)
    deadline = fallback_deadline(watch, wait_s)
    try:
        while isinstance(best, StaleSnapshot):
            found = next_batch(watch, deadline)
            if _replaces(found, best.revision):
                best = found
    except errors.DeadlineExceeded:
        signals.pass_on()
        _log.warning(
            "no node returned the current instances of %s: using those that were stored at revision %d",
            title, best.revision,
        )  # fmt: skip
    return best


def _replaces(batch: EventBatch, revision: int) -> bool:
    """Returns whether a view that is at `revision` should apply a batch of its watch.

    Only a stale snapshot that is older than the view is skipped. An up-to-date batch is always applied, even if it
    comes from a new cluster and has a lower revision.
    """
    return not isinstance(batch, StaleSnapshot) or batch.revision >= revision


class _InstancesView[Table: ServiceTable | ServiceTables](LiveView[Change]):
    """The base class of the views of one service and of several."""

    _table: Table
    _confirmed = False
    """Whether the instances come from an up-to-date node, rather than a file or a node without a quorum."""

    def restart_in_child(self) -> None:
        """Restarts the view in a forked child; see `LiveView.restart_in_child`."""
        self._table.restart_in_child()
        super().restart_in_child()

    @property
    def revision(self) -> int:
        """The revision of the newest change that the view contains."""
        return self._table.revision

    @property
    def stale(self) -> bool:
        """Whether the view gets no updates now.

        `instances()` then returns the last known instances, which may have been loaded from the file `keep_in`.
        """
        return not (self._confirmed and self._following)

    def _apply(self, batch: EventBatch) -> list[Change]:
        changes = self._table.apply(batch) if _replaces(batch, self.revision) else []
        self._confirmed = not isinstance(batch, StaleSnapshot)
        return changes

    def __iter__(self) -> Changes:
        return self.changes()

    def changes(self) -> Changes:
        """Returns a new iterator over changes, which starts with an `added` change for every existing instance."""
        self._check_filled()
        with self._mutex:
            return self._attach(Changes(self, ChangeBuffer(self._table.instances)))


class ServiceView(_InstancesView[ServiceTable]):
    """The instances of a service, updated in the background; made by `Client.discover`.

    Use it as a context manager. When the block is entered, `instances()` is at least as new as the cluster's state at
    that moment, unless the view is `stale`. While no node can be reached, `instances()` returns the last known state.
    """

    def __init__(
        self,
        watch: Watch,
        table: ServiceTable,
        keeper: ViewSaver | None = None,
        keep_wait_s: float | None = None,
        on_error: OnError | None = None,
        wanted: absence.Filter = (None, None),
    ) -> None:
        """`wanted` is the tag and the zone to which `table` is limited."""
        service = table.service
        super().__init__(
            watch, f"the view of {service}", f"coordinator-discover-{service}", on_error
        )
        self._table = table
        self._wanted = wanted
        self._saver = keeper
        self._keep_wait_s = keep_wait_s

    def __repr__(self) -> str:
        return (
            f"<{type(self).__name__} of {self.service}: {self._state}, "
            f"{len(self._table.instances)} instances as of revision {self.revision}>"
        )

    @property
    def service(self) -> str:
        """The name of the service."""
        return self._table.service

    def balancer(
        self,
        policy: balancing.Policy | None = None,
        *,
        tag: str | None = None,
        zone: str | None = None,
        ejection: Ejection | None = Ejection(),  # noqa: B008  # frozen
    ) -> balancing.Balancer:
        """Returns a balancer that spreads calls over the healthy instances of this view; see `Balancer`.

        `policy` chooses the instance for each call; the default is `RoundRobin`. If `tag` or `zone` is given, only
        instances with that tag or in that zone are used. `ejection` says when the balancer temporarily stops calling an
        instance whose calls fail; None means never.
        """
        balancer = balancing.Balancer(self.instances, policy, tag=tag, zone=zone, ejection=ejection)
        balancer._view = self
        return balancer

    def _explain_absence(self, tag: str | None, zone: str | None) -> str:
        """Returns why no instance with this tag and in this zone can be called; see `absence.hint`."""
        cause = self._table.explain_absence(self._wanted, (tag, zone))
        if cause and self._closed.is_set():
            return "the view is closed, and gets no updates; keep it open as long as you make calls"
        if cause and not (self._confirmed and self._watch.served):
            return f"the view gets no updates now, and at its last update, {cause}"
        return cause

    def instances(self) -> tuple[Instance, ...]:
        """Returns all instances in the order of their registration. That order is the same for every client."""
        if not self._filled:  # Checking here saves a call on this hot path.
            self._check_filled()
        return self._table.instances

    def open(self) -> Self:
        """Waits until the view contains all instances, and returns the view; raises Unavailable, DeadlineExceeded, …

        If no node can be reached and the view has a file (`keep_in`), the view opens with the instances in that file,
        and is `stale`.
        """
        stored = None if self._saver is None else self._saver.load()
        with OnFailure(self.close):
            self._apply(_first_snapshot(self._watch, self.service, self._keep_wait_s, stored))
            if self._saver is not None:
                self._saver.start()
            self._start()
        return self

    def _apply(self, batch: EventBatch) -> list[Change]:
        changes = super()._apply(batch)
        # Don't save stale instances, because another program may have written newer ones to the file.
        if self._saver is not None and self._confirmed:
            self._saver.note(batch)
        return changes

    def wait_for(self, n: int, timeout_s: float | None = None) -> tuple[Instance, ...]:
        """Waits until there are at least `n` instances, and returns all instances.

        Raises DeadlineExceeded if there are still fewer after `timeout_s` seconds.
        """
        deadline = Deadline(timeout_s)
        validation.whole(n, "n")
        changes = self.changes()
        try:
            while len(self.instances()) < n:
                changes.next(deadline.left_s())
        except errors.DeadlineExceeded:
            signals.pass_on()
            count = len(self.instances())
            if count < n:
                raise errors.DeadlineExceeded(
                    f"{self.service} has {count} instances after {timeout_s} s, not {n}{absence.hint(self)}"
                ) from None
        finally:
            changes.close()
        return self.instances()

    def close(self) -> None:
        """Ends the view and every iteration over it; `instances()` keeps returning the last known state."""
        super().close()

    def _shut_down(self) -> None:
        super()._shut_down()
        if self._saver is not None:
            self._saver.close()


class ServicesView(_InstancesView[ServiceTables]):
    """The instances of all services whose names start with a prefix; made by `Client.discover_all`.

    The view is updated in the background. Use it as a context manager, like a `ServiceView`.
    """

    def __init__(
        self, watch: Watch, prefix: str, tables: ServiceTables, on_error: OnError | None = None
    ) -> None:
        super().__init__(
            watch, f"the view of {prefix}*", f"coordinator-discover-{prefix}*", on_error
        )
        self._table = tables
        self._prefix = prefix

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._state}, {len(self._table.services)} services>"

    def services(self) -> Mapping[str, tuple[Instance, ...]]:
        """Returns the instances of each service that has any, all as of one revision.

        The returned mapping is keyed by normalised service names, as used in DNS: for example, `My_App` becomes
        `my-app`.
        """
        self._check_filled()
        return self._table.services

    def instances(self, service: str) -> tuple[Instance, ...]:
        """Returns the instances of one of the services in order of registration."""
        return self.services().get(service_rules.portable_service(validate_service(service)), ())

    def open(self) -> Self:
        """Waits until the view contains all instances, and returns the view; raises Unavailable, DeadlineExceeded, …"""
        with OnFailure(self.close):
            self._apply(_first_snapshot(self._watch, f"{self._prefix}*"))
            self._start()
        return self
