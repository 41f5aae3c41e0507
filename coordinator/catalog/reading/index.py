"""The in-memory tables of the catalog: services and instances, built from keys and updated with each change of a key.

An instance has a *definition* key, a *state* key, and a key for the result of each health check. The *settings* key of
a service may list *proxies*, such as load balancers, which callers use in place of the instances.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from time import monotonic
from typing import get_args

from coordinator.catalog.health import CheckResult, parse_result, with_health
from coordinator.catalog.instances import (
    DEFINITIONS,
    NODES,
    PASSING,
    SETTINGS,
    Instance,
    InstanceState,
    parse_instance,
    parse_state,
    split_check_key,
    split_key,
)
from coordinator.catalog.reading.audience import CALLERS
from coordinator.catalog.reading.departures import Departures
from coordinator.catalog.reading.groups import By, Group, Groups
from coordinator.catalog.reading.overall_health import overall_health
from coordinator.catalog.service_settings import NO_SETTINGS, ServiceSettings, parse_settings
from coordinator.state.model import Event, KeyValue
from coordinator_common.services.service_rules import service_of_foreign_key

EMPTIED_MAX = 1_000
"""The largest number of services that are remembered after they have lost their last instance."""
ABSENT_MAX = 10_000
"""The largest number of nonexistent services for which the revision of the last change is remembered."""


@dataclass(slots=True, eq=False, repr=False)
class _Service:
    """The parsed keys of one service. The service exists only if it has an instance or a proxy."""

    instances: dict[str, Instance] = field(default_factory=dict)
    states: dict[str, InstanceState] = field(default_factory=dict)
    results: dict[str, dict[str, CheckResult]] = field(default_factory=dict)
    """The results of checks, by the id of the instance and the name of the check."""
    spares: int = 0
    """The number of *spare* instances, which have lost their sessions but are kept as a last resort for callers."""
    statuses: Counter[str] = field(default_factory=Counter)
    settings: ServiceSettings = NO_SETTINGS
    revision: int = 0

    def count(self, instance: Instance, step: int) -> None:
        """Adds an instance to the counts if `step` is 1, or removes it from them if `step` is -1."""
        self.spares += step * instance.spare
        self.statuses[instance.state.status] += step

    @property
    def present(self) -> bool:
        """Whether the service exists: it has an instance or a proxy."""
        return bool(self.instances or self.settings.proxies)


class Index:
    """Instances by service, by address and by machine.

    The cost of applying a change hardly depends on the size of the service. Only the first request for the service's
    instances after a change takes linear time, because it copies their list.
    """

    def __init__(self) -> None:
        self._services: dict[str, _Service] = {}
        self._names: dict[str, None] = {}
        """Services with an instance or a proxy."""
        self._names_listed: tuple[str, ...] | None = None
        self.names_version = object()
        self.emptied: dict[str, int] = {}
        """The services that most recently ceased to exist, each with the revision of its end; the oldest first."""
        self._groups = {by: Groups[str](by) for by in get_args(By)}
        self._addresses = Groups[bytes]("packed")
        self._checked: dict[tuple[str, str], None] = {}
        """The service name and the id of each instance that declares health checks."""
        self.absent: dict[str, int] = {}
        """For each service that does not exist, the revision of the last change of its keys; the oldest first."""
        self._evicted = 0
        """The highest revision that was dropped from `absent` to keep it within its limit."""
        self.forgotten = 0
        """The revision up to which history was already gone when this index was built.

        The index can't know of changes up to that revision, so it assumes that any service may have changed then.
        """
        self.defined_at = 0
        """The revision at which a definition or settings were last written or deleted."""
        self.decided_at = 0
        """A revision after which the record of no drain or maintenance has changed."""
        self.down: dict[str, float] = {}
        """Services with a critical instance and no healthy one, each with the monotonic time at which that began."""
        self.unavailable: set[str] = set()
        """Services that have instances, but neither a healthy nor a critical one."""
        self.foreign: dict[str, dict[bytes, None]] = {}
        """For each service, existing or not, the keys below its prefix that don't fit the catalog's layout."""
        self.departures = Departures(self._groups["service"].members.__contains__)

    # --- queries ------------------------------------------------------------------------------------

    def services(self) -> tuple[str, ...]:
        """Returns the names of all services that have an instance or a proxy, ascending."""
        if self._names_listed is None:
            self._names_listed = tuple(sorted(self._names))
        return self._names_listed

    def service(self, name: str) -> Group:
        """Returns the instances of a service in order of registration; empty if there is no such service."""
        return self._groups["service"].get(name)

    def grouped(self, by: By) -> Mapping[str, Group]:
        """See `Catalog.grouped`."""
        return self._groups[by].all()

    def registered_name(self, name: str) -> str:
        """Returns a service's name as it was spelled in the registration of its oldest instance.

        If the service has no instance, its first proxy gives the name. The result is empty if it has no proxy either.
        """
        present = self._groups["service"].members.get(name) or self.settings(name).proxies
        return present[0].name if present else ""

    def settings(self, name: str) -> ServiceSettings:
        """Returns the settings of a service."""
        service = self._services.get(name)
        return NO_SETTINGS if service is None else service.settings

    def endpoints(self, name: str) -> tuple[Instance, ...]:
        """Returns the proxies of a service, or its instances if it has no proxy."""
        return CALLERS.published(self, name)

    def has_spares(self, name: str) -> bool:
        """Returns whether a service has an instance that is only kept as a last resort (`Instance.spare`)."""
        return name in self._services and self._services[name].spares > 0

    def revision_of(self, name: str) -> int:
        """Returns the revision of the last change of a key of the service; 0 if there is no such service.

        As long as this revision stays the same, the instances of the service stay the same.
        """
        service = self._services.get(name)
        return (
            0 if service is None or not service.present else max(service.revision, self.forgotten)
        )

    def changed_at(self, name: str) -> int:
        """Returns a revision since which the service has not changed.

        Unlike `revision_of`, the result never decreases, even when the service ceases to exist.
        """
        return self.revision_of(name) or max(self.absent.get(name, self._evicted), self.forgotten)

    def last_change(self, names: Iterable[str]) -> int:
        """See `Catalog.last_change`."""
        return max(map(attrgetter("revision"), map(self._services.__getitem__, names)), default=0)

    def at(self, packed: bytes) -> tuple[Instance, ...]:
        """Returns the instances at an IP address, given as 4 or 16 bytes, in order of registration."""
        return self._addresses.get(packed)

    def on_node(self, node: str) -> tuple[Instance, ...]:
        """Returns the instances on a machine, in order of registration."""
        return self._groups["node"].get(node)

    def instance(self, name: str, id: str) -> Instance | None:
        """Returns one instance, or None."""
        service = self._services.get(name)
        return None if service is None else service.instances.get(id)

    def result(self, name: str, id: str, check: str) -> CheckResult | None:
        """Returns the stored result of a health check, or None.

        The result may be about an earlier instance with the same id; use `health.is_current` to find out whether it
        applies to the present instance.
        """
        service = self._services.get(name)
        return None if service is None else service.results.get(id, {}).get(check)

    def checked(self) -> list[tuple[str, str]]:
        """Returns the service name and the id of every instance that declares health checks."""
        return list(self._checked)

    # --- changes ------------------------------------------------------------------------------------

    def recall(self, event: Event, revision: int) -> None:
        """Records the revision of a past event, whose effect on the keys is already in the loaded snapshot.

        Call this for the events in the order of history, after all keys of the snapshot were `put`. The index then
        reports the same revision for each service as an index that applied the events as they happened.
        """
        parts = split_key(event.key)
        if (names := parts or split_check_key(event.key)) is None:
            return
        name, defines = names[0], parts is not None and parts[1] in (DEFINITIONS, SETTINGS)
        if defines:
            self.defined_at = revision
        if name in self._names:
            self._services[name].revision = revision
            return
        self._note_absent(name, revision)
        if parts is not None and defines and event.prev is not None:
            if parts[1] == SETTINGS:
                existed = bool(parse_settings(name, event.prev).proxies)
            else:
                existed = parse_instance(name, parts[2], event.prev, PASSING) is not None
            if existed:
                self._note_emptied(name, revision)

    def put(self, kv: KeyValue, revision: int) -> None:
        """Applies the write of a key."""
        parts = split_key(kv.key)
        if parts is None:
            self._put_result(kv, revision)
            return
        name, kind, id = parts
        service = self._services.setdefault(name, _Service())
        service.revision = revision
        if kind == DEFINITIONS:
            self.defined_at = revision
            self._replace(service, id, parse_instance(name, id, kv, PASSING))
        elif kind == SETTINGS:
            service.settings = parse_settings(name, kv)
            self.defined_at = revision
        else:
            service.states[id] = parse_state(kv.value)
            self._update_health(service, id)
        self._update_names(name, service)

    def _put_result(self, kv: KeyValue, revision: int) -> None:
        parts = split_check_key(kv.key)
        if parts is not None:
            name, id, check = parts
            service = self._services.setdefault(name, _Service())
            service.revision = revision
            service.results.setdefault(id, {})[check] = parse_result(kv)
            self._update_health(service, id)
            self._update_names(name, service)
        elif (above := service_of_foreign_key(kv.key)) is not None:
            self.foreign.setdefault(above, {})[kv.key] = None
        else:
            self.decided_at = revision

    def delete(self, key: bytes, revision: int) -> None:
        """Applies the deletion of a key."""
        parts = split_key(key)
        if parts is None:
            self._delete_result(key, revision)
            return
        name, kind, id = parts
        service = self._services.setdefault(name, _Service())
        service.revision = revision
        if kind == DEFINITIONS:
            self.defined_at = revision
            self._replace(service, id, None)
        elif kind == SETTINGS:
            service.settings = NO_SETTINGS
            self.defined_at = revision
        elif service.states.pop(id, None) is not None:
            self._update_health(service, id)
        self._update_names(name, service)

    def _delete_result(self, key: bytes, revision: int) -> None:
        parts = split_check_key(key)
        if parts is None:
            if (above := service_of_foreign_key(key)) in self.foreign:
                self.foreign[above].pop(key, None)
                if not self.foreign[above]:
                    del self.foreign[above]
            else:
                self.decided_at = revision
            return
        name, id, check = parts
        service = self._services.setdefault(name, _Service())
        service.revision = revision
        results = service.results.get(id, {})
        if results.pop(check, None) is not None:
            self._update_health(service, id)
            if not results:
                del service.results[id]
        self._update_names(name, service)

    def _update_health(self, service: _Service, id: str) -> None:
        """Derives the overall state of an instance again, after its state key or a check result has changed."""
        self._replace(service, id, service.instances.get(id))

    def _replace(self, service: _Service, id: str, new: Instance | None) -> None:
        """Removes the instance with this id, and adds `new` with its present state."""
        old = service.instances.pop(id, None)
        if old is not None:
            service.count(old, -1)
        if new is not None:
            state, results = service.states.get(id, PASSING), service.results.get(id, {})
            new = service.instances[id] = with_health(new, state, results)
            service.count(new, 1)
        if new is not None and new.check_definitions:
            self._checked[new.service, id] = None
        elif old is not None:
            self._checked.pop((old.service, id), None)
        self._addresses.replace(old, new)
        for groups in self._groups.values():
            groups.replace(old, new)

    def _update_names(self, name: str, service: _Service) -> None:
        """Updates the lists of service names after a service has changed. Forgets the service if it has no key left."""
        health = None if name == NODES else overall_health(service.statuses)
        if health == "unavailable":
            self.unavailable.add(name)
        else:
            self.unavailable.discard(name)
        if health == "down":
            self.down.setdefault(name, monotonic())
        else:
            self.down.pop(name, None)
        if service.present != (name in self._names):
            self._names_listed, self.names_version = None, object()
            if service.present:
                self._names[name] = None
                self.emptied.pop(name, None)
                self.absent.pop(name, None)
            else:
                del self._names[name]
                self._note_emptied(name, service.revision)
        if not service.present:
            self._note_absent(name, service.revision)
        needed = service.present or service.states or service.results
        if not needed and service.settings is NO_SETTINGS:
            del self._services[name]

    def _note_emptied(self, name: str, revision: int) -> None:
        self.emptied.pop(name, None)
        self.emptied[name] = revision
        if len(self.emptied) > EMPTIED_MAX:
            del self.emptied[next(iter(self.emptied))]

    def _note_absent(self, name: str, revision: int) -> None:
        self.absent.pop(name, None)
        self.absent[name] = revision
        if len(self.absent) > ABSENT_MAX:
            self._evicted = max(self._evicted, self.absent.pop(next(iter(self.absent))))
