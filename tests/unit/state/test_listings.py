"""The shortcuts of listings give what a scan of all keys gives."""

import random

from coordinator.state.keyspace import Keyspace
from coordinator.state.model import Event, KeyValue
from coordinator.state.view import child_of, prefix_end


def test_names_and_last_changes_amid_random_changes(monkeypatch):
    monkeypatch.setattr("coordinator.state.keyspace.SCAN_COST", 0)
    chance, keys = random.Random(1), Keyspace()
    keys._index._reset(4)

    def word(size_max):
        return bytes(chance.choices(b"a/0-\xff", k=chance.randint(0, size_max)))

    for _ in range(1500):
        revision, events = keys.revision + 1, []
        for key in sorted({word(5) for _ in range(chance.randint(1, 3))}):
            prev, kv = keys.get(key), KeyValue(key, b"", revision, revision, 1, 0)
            events.append(Event(key, None if prev and chance.random() < 0.5 else kv, prev))
        keys.commit(tuple(events))
        if chance.random() < 0.03:
            keys.compact(keys.revision - chance.randint(0, 5))
            keys.tidy(chance.randint(1, 200))
        prefix, delimiter = word(2), chance.choice((b"/", b"/", b"a/", b"--", b""))
        low, high = prefix + word(1), prefix_end(prefix)
        kvs = list(keys.scan(low, high))
        names = ((delimiter and child_of(kv.key, prefix, delimiter)) or kv.key for kv in kvs)
        wanted = [name[len(prefix) :] for name in dict.fromkeys(names)]
        assert keys.names(low, high, len(prefix), delimiter, 10_000) == wanted
        changes = (keys.deleted_at(low, high), *(kv.mod_revision for kv in kvs))
        assert keys.changed_at(low, high) == max(changes)
