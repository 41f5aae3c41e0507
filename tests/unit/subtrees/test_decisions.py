"""A table of what `Plan` decides for one key, given the existing key, the item to write and the mode."""

from typing import NamedTuple

import msgspec

from coordinator.gateways.subtrees.gateway import store_of
from coordinator.state import commands as c
from coordinator.state.consul.sessions import Record, record_key
from coordinator.state.model import SYSTEM
from coordinator.subtrees.writing import Change, Mode, Plan
from coordinator_common.subtrees.items import Details, Item

SESSION, CONSUL_SESSION, ENDED_SESSION = 7, 8, 9
OLD, NEW = b"old", b"new"


class Key(NamedTuple):
    value: bytes
    session: int = 0
    flags: int | None = 0
    lock_index: int = 0


PLAIN = Key(OLD)
FLAGGED = Key(OLD, flags=5)
EPHEMERAL = Key(OLD, SESSION)
LOCKED = Key(OLD, CONSUL_SESSION, flags=5, lock_index=2)
RELEASED = Key(OLD, flags=5, lock_index=2)

# In the modes "exact" and "stale", the change expects the key's current revision and a wrong revision, respectively.
DECISIONS = [
    # existing key, item, mode, outcome, key afterwards
    (None, PLAIN, "default", "CREATED", PLAIN),
    (None, PLAIN, "exact", "CREATED", PLAIN),
    (None, PLAIN, "stale", "STALE", None),
    (PLAIN, Key(NEW), "default", "EXISTS", PLAIN),
    (PLAIN, Key(NEW), "overwrite", "CHANGED", Key(NEW)),
    (PLAIN, Key(NEW), "exact", "CHANGED", Key(NEW)),
    (PLAIN, Key(NEW), "stale", "STALE", PLAIN),
    # An equal key is no conflict, and only a blind write writes it again.
    (PLAIN, PLAIN, "default", "SAME", PLAIN),
    (PLAIN, PLAIN, "stale", "SAME", PLAIN),
    (PLAIN, PLAIN, "blind", "CHANGED", PLAIN),
    # An item without flags keeps the existing flags, unless the change is exact.
    (FLAGGED, Key(NEW, flags=None), "overwrite", "CHANGED", Key(NEW, flags=5)),
    (FLAGGED, Key(OLD, flags=None), "exact", "CHANGED", PLAIN),
    (FLAGGED, PLAIN, "default", "EXISTS", FLAGGED),
    (FLAGGED, PLAIN, "overwrite", "CHANGED", PLAIN),
    # The lock index never decreases.
    (FLAGGED, RELEASED, "overwrite", "CHANGED", RELEASED),
    (RELEASED, Key(NEW, lock_index=1), "exact", "CHANGED", Key(NEW, lock_index=2)),
    # Only an exact change takes a key out of its session.
    (EPHEMERAL, PLAIN, "default", "EXISTS", EPHEMERAL),
    (EPHEMERAL, PLAIN, "overwrite", "REFUSED", EPHEMERAL),
    (EPHEMERAL, Key(NEW, flags=1, lock_index=3), "blind", "CHANGED", Key(NEW, SESSION, flags=1)),
    (EPHEMERAL, PLAIN, "exact", "CHANGED", PLAIN),
    (EPHEMERAL, Key(NEW, SESSION), "overwrite", "CHANGED", Key(NEW, SESSION)),
    (None, EPHEMERAL, "default", "CREATED", EPHEMERAL),
    (None, Key(OLD, ENDED_SESSION), "default", "REFUSED", None),
    # A write neither takes nor releases a Consul lock.
    (None, LOCKED, "default", "CREATED", RELEASED),
    (RELEASED, LOCKED, "exact", "SAME", RELEASED),
    (LOCKED, LOCKED, "exact", "SAME", LOCKED),
    (LOCKED, RELEASED, "default", "SAME", LOCKED),
    (LOCKED, RELEASED, "exact", "REFUSED", LOCKED),
    (LOCKED, Key(NEW), "default", "EXISTS", LOCKED),
    (LOCKED, Key(NEW), "overwrite", "REFUSED", LOCKED),
    (LOCKED, Key(NEW), "blind", "CHANGED", LOCKED._replace(value=NEW)),
]


async def write(place, key, existing, item, mode):
    """Creates the existing key and writes the item over it. Returns the outcome and the key afterwards."""
    revision = 0
    if existing is not None:
        await place.do(c.Write(c.DetailedPut(key, **existing._asdict()), author=SYSTEM))
        revision = place.state.revision
    details = Details(item.flags, item.lock_index, outlives_session=item.session == CONSUL_SESSION)
    expected = {"exact": revision, "stale": revision + 1}.get(mode)
    store = store_of(place.hosted.host)
    options = Mode(overwrite=mode in ("overwrite", "blind"), blind=mode == "blind")
    plan = Plan(store, store.acting_as(SYSTEM).node, options)
    await plan.add([Change(Item(key, item.value, details, item.session), expected=expected)])
    assert await plan.run() is not None
    kv = place.state.get(key)
    return plan.outcomes[0].name, kv and Key(kv.value, kv.session, kv.flags, kv.lock_index)


async def test_the_decisions_about_one_key(here):
    await here.do(c.SessionOpen(SESSION, 600_000), c.SessionOpen(CONSUL_SESSION, 600_000))
    record = msgspec.json.encode(Record())
    await here.put(record_key(CONSUL_SESSION).decode(), value=record, session=CONSUL_SESSION)
    for number, (existing, item, mode, outcome, afterwards) in enumerate(DECISIONS):
        result = await write(here, b"/consul/%d/key" % number, existing, item, mode)
        assert result == (outcome, afterwards), (existing, item, mode)
