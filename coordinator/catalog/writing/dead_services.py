"""Stores a record for each dead service, so that its death is still known after history is compacted.

A service is dead if it has lost all its instances through failures. Every member notices a death when it applies the
removal of the last instance (`departures.py`), and reports the death from then on. Soon afterwards, whichever member
comes first writes a record of the death. The same transaction moves the *cursor*, a key that names the last recorded
death. A death at or before the cursor is only reported if it still has a record. So if a user dismisses a death, which
deletes its record, the death does not come back when a member reads history again.
"""

from collections import Counter
from itertools import islice, takewhile

import msgspec

from coordinator.catalog.reading.departures import Death, Departures
from coordinator.catalog.writing.writes import as_found
from coordinator.node.interface import State
from coordinator.state.commands import DeleteRange, Put, Range, Selector, Txn
from coordinator.state.model import KeyValue
from coordinator.state.results import RangeResult
from coordinator.state.view import with_prefix
from coordinator_common.services.service_rules import SERVICE_PATTERN, registered_name

RECORDS = b"/system/dead/services/"
CURSOR = b"/system/dead/cursor"
"""The key that holds the revision and the service of the last death that was recorded."""
RECORDS_MAX = 1_000
VALUE_SIZE_BYTES_MAX = 512
"""The size limit of a record. Members of every release treat a larger record as invalid, and delete it."""
TOGETHER = 32
"""The largest number of deaths that one transaction records, and of obsolete records that one transaction deletes."""


def record_key(service: str) -> bytes:
    """Returns the key of the record of a service's death."""
    return RECORDS + service.encode()


def _parse(kv: KeyValue) -> tuple[str, Death] | None:
    name = kv.key[len(RECORDS) :].decode(errors="replace")
    try:
        death = msgspec.json.decode(kv.value[:VALUE_SIZE_BYTES_MAX], type=Death)
    except ValueError:
        return None
    # A record is always written after the death. If its revision is not higher than the death's, the record was
    # imported from another cluster, and is invalid here.
    valid = SERVICE_PATTERN.fullmatch(name) and death.revision < kv.mod_revision
    return (name, death) if valid else None


def _encode(death: Death) -> bytes:
    value = msgspec.json.encode(death)
    if len(value) > VALUE_SIZE_BYTES_MAX:
        return msgspec.json.encode(msgspec.structs.replace(death, name=""))
    return value


def recorded_name(state: State, service: str) -> str:
    """Returns the name of a dead service as it was spelled at registration; returns `service` if no record has it."""
    kv = state.get(record_key(service))
    name = record[1].name if kv is not None and (record := _parse(kv)) else ""
    return registered_name(service, name)


def _cursor(state: State) -> tuple[int, str]:
    """Returns the revision and the service of the last recorded death.

    If somebody has deleted the cursor key or written an invalid value, the cursor is taken to be at the revision of
    that change, so all earlier deaths count as recorded.
    """
    kv, changed = state.get(CURSOR), (state.last_change_of(CURSOR), "")
    value = b"" if kv is None else kv.value[:VALUE_SIZE_BYTES_MAX]
    try:
        return min(changed, msgspec.json.decode(value, type=tuple[int, str]))
    except ValueError:
        return changed


class DeadServices:
    """The dead services at one moment."""

    def __init__(self, state: State, departures: Departures, seen: int) -> None:
        """`seen` is the revision up to which `departures` has processed events. `state` may be at a later revision."""
        self._cursor_unchanged = as_found(CURSOR, state.get(CURSOR))
        cursor, deaths = _cursor(state), departures.deaths
        for name in list(takewhile(lambda name: (deaths[name].revision, name) <= cursor, deaths)):
            del deaths[name]
        self._new = dict(islice(deaths.items(), RECORDS_MAX))
        self._recorded: dict[str, Death] = {}
        self._obsolete: list[bytes] = []
        found = state.range(Range(with_prefix(RECORDS), limit=RECORDS_MAX))
        assert isinstance(found, RangeResult)
        for kv in found.kvs:
            if (record := _parse(kv)) is not None:
                name, death = record
                if seen < death.revision or not departures.has_returned(name, death.revision):
                    self._recorded[name] = death
                    continue
            self._obsolete.append(kv.key)

    def all(self) -> dict[str, Death]:
        """Returns the deaths by service, recorded or not; the newest first."""
        found = (self._recorded | self._new).items()
        return dict(sorted(found, key=lambda item: (-item[1].revision, item[0])))

    def is_new(self, service: str) -> bool:
        """Returns whether the death of a service is still to be recorded."""
        return service in self._new

    def next_write(self) -> Txn | None:
        """Returns the next transaction that brings the records up to date; None if they are up to date."""
        puts, deleted = [], self._obsolete[:TOGETHER]
        if self._new and not deleted:
            new = dict(islice(self._new.items(), TOGETHER))
            dropped, last = _surplus(self._recorded | new), next(reversed(new))
            values = {record_key(name): new[name] for name in new if name not in dropped}
            puts = [Put(key, _encode(death)) for key, death in values.items()]
            puts.append(Put(CURSOR, msgspec.json.encode((new[last].revision, last))))
            deleted = [record_key(name) for name in dropped]
        if not puts and not deleted:
            return None
        deletes = (DeleteRange(Selector(key)) for key in deleted)
        return Txn((self._cursor_unchanged,), (*deletes, *puts))


def _surplus(deaths: dict[str, Death]) -> list[str]:
    """Returns the services whose records must be dropped to stay within RECORDS_MAX.

    A record belongs to the user who registered the service's last instance. The users with the most records lose their
    oldest records first, so that one team can't use up the limit.
    """
    counts, ranked = Counter[int](), []
    for name, death in sorted(deaths.items(), key=lambda item: -item[1].revision):
        counts[death.owner] += 1
        ranked.append((counts[death.owner], -death.revision, name))
    return [name for *_, name in sorted(ranked)[RECORDS_MAX:]]
