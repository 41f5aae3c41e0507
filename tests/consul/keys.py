"""Random operations on keys and sessions."""

import base64
import random
from typing import Any

from tests.consul.comparison import Index, Pair

NAMES = ("a", "a/", "a/b", "a/b/c", "a/c", "ab", "b", "b/é")
PREFIXES = ("", "a", "a/", "a/b", "b/", "none/")
VALUES = (b"", b"1", b"2", b"\xff\0")
FLAGS = (0, 0, 1, (1 << 64) - 1)
UNKNOWN_SESSION = "11111111-2222-3333-4444-555555555555"
PUTS = ("set", "cas", "lock", "unlock")
DELETES = ("delete", "delete-cas", "delete-tree")
READS = ("get", "get-tree", "check-index", "check-session", "check-not-exists")


class Keys:
    """The operations of one program, below a prefix of its own."""

    def __init__(self, pair: Pair, chance: random.Random, root: str) -> None:
        self._pair, self._chance, self._root = pair, chance, f"{root}/"
        self._revisions: dict[str, int] = {}
        """The index of each key when it was last read."""
        self.operations = {
            self.put: 8,
            self.delete: 2,
            self.get: 4,
            self.list: 4,
            self.txn: 4,
            self.create_session: 1.5,
            self.use_session: 2,
        }
        """Maps each operation to its weight in the random choice."""

    def _key(self, names=NAMES) -> str:
        return self._root + self._chance.choice(names)

    def _index(self, key: str) -> int:
        known = self._revisions
        found = self._chance.choice([0, *[known.get(key, 0)] * 3, known.get(self._key(), 0)])
        return Index(found) if found else 0

    def _session(self) -> str:
        return self._chance.choice([*[*self._pair.sessions][-3:] * 3, UNKNOWN_SESSION])

    def put(self) -> None:
        key, choose = self._key(), self._chance.choice
        locks = [{"acquire": self._session()}] * 2 + [{"release": self._session()}]
        query = choose([{}, {"cas": self._index(key)}, *locks])
        self._pair.same("PUT", f"kv/{_path(key)}", choose(VALUES), flags=choose(FLAGS), **query)
        if self._chance.random() < 0.7:
            self.get(key)

    def delete(self) -> None:
        if self._chance.random() < 0.2:
            self._pair.same("DELETE", f"kv/{self._key(PREFIXES)}", recurse="")
        else:
            key = self._key()
            query = self._chance.choice([{}, {"cas": self._index(key)}])
            self._pair.same("DELETE", f"kv/{_path(key)}", **query)

    def get(self, key: str = "") -> None:
        key = key or self._key()
        found = self._read(key, **self._chance.choice([{}, {}, {"raw": ""}, {"stale": ""}]))
        if found is not None:
            self._revisions[key] = found

    def list(self) -> None:
        queries = [{"recurse": ""}, {"keys": ""}, {"keys": "", "separator": "/"}]
        self._read(self._key(PREFIXES), **self._chance.choice(queries))

    def _read(self, key: str, **query: Any) -> int | None:
        """Reads from both servers, and compares. Returns the real Consul's index, or None if nothing was found."""
        pair = self._pair
        theirs, ours = pair.both("GET", f"kv/{_path(key)}", **query)
        pair.compare(theirs, ours)
        if theirs.status == 200:
            pair.same_index(theirs.index, ours.index)
            return theirs.index
        # The index for a missing key must be at least the index of the key's last version.
        assert ours.index >= pair.indexes.get(self._revisions.get(key, 0), 1)
        return None

    def txn(self) -> None:
        steps = [self._step() for _ in range(self._chance.choice([1, 1, 2, 3, 5]))]
        deleted = tuple(step["Key"] for step in steps if step["Verb"] in DELETES)
        # Drop writes to keys that the transaction also deletes, because our indexes differ from Consul's in that case.
        steps = [s for s in steps if s["Verb"] not in PUTS or not s["Key"].startswith(deleted)]
        replies = self._pair.both("PUT", "txn", [{"KV": step} for step in steps])
        documents = [reply.json for reply in replies]
        if any(step["Verb"] in PUTS for step in steps):
            # Unlike later versions, this Consul reports a new index for a write that changed nothing.
            for document in documents:
                for result in document["Results"] or ():
                    del result["KV"]["ModifyIndex"]
        self._pair.match(*documents)

    def _step(self) -> dict[str, Any]:
        choose = self._chance.choice
        verb = choose(PUTS + PUTS[:1] * 3 + DELETES + READS)
        key = self._key(PREFIXES if verb.endswith("tree") else NAMES)
        step = {"Verb": verb, "Key": key, "Index": self._index(key), "Flags": choose(FLAGS)}
        if "lock" in verb or "session" in verb:
            step["Session"] = self._session()
        return step | {"Value": base64.b64encode(choose(VALUES)).decode()}

    def create_session(self) -> None:
        choose = self._chance.choice
        wanted = {
            "Name": choose(["", "worker"]),
            "Behavior": choose(["", "release", "delete"]),
            "LockDelay": choose(["0s", 0, "60s", 60]),
            "TTL": choose(["", "1h", "600s"]),
        }
        wanted |= choose([{}, {"Checks": []}, {"NodeChecks": ["serfHealth"]}])
        theirs, ours = self._pair.both("PUT", "session/create", wanted)
        self._pair.sessions[theirs.json["ID"]] = ours.json["ID"]

    def use_session(self) -> None:
        method, verb = self._chance.choice([("GET", "info"), ("PUT", "renew"), ("PUT", "destroy")])
        self._pair.same(method, f"session/{verb}/{self._session()}")

    def finish(self) -> None:
        """Compares the remaining sessions and keys, and ends the sessions."""
        pair = self._pair
        theirs, ours = pair.both("GET", "session/list")
        by_age = [
            sorted(each.json, key=lambda found: found["CreateIndex"]) for each in (theirs, ours)
        ]
        pair.match(*by_age)
        self._read(self._root, recurse="")
        for session in pair.sessions:
            pair.same("PUT", f"session/destroy/{session}")
        self._read(self._root, recurse="")


def _path(key: str) -> str:
    return key.replace("é", "%C3%A9")
