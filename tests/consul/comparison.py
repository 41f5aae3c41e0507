"""Sends each request to a real Consul and to our node, and compares the replies.

Session ids and indexes differ between the two servers. Tests use the real Consul's values, which are translated for our
node. Any two indexes must compare in the same way on both servers.
"""

import json
import re
from typing import Any
from urllib.parse import urlencode

from tests.consul.servers import Api, Reply

UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
INDEXES = ("CreateIndex", "ModifyIndex")
ONLY_THEIRS = ("Index", "LastContact", "KnownLeader", "ConsistencyLevel")
"""Internal fields in Consul's replies to transactions that only read."""


class Index(int):
    """An index of the real Consul in a request."""


class Pair:
    """A real Consul and our node, which get the same requests."""

    def __init__(self, real: Api, ours: Api) -> None:
        self.real, self.ours = real, ours
        self.sessions: dict[str, str] = {}
        self.indexes: dict[int, int] = {}
        """Maps each index of the real Consul to the corresponding index of our node."""
        self.log: list[str] = []

    def both(self, method: str, path: str, body: Any = None, **query: Any) -> tuple[Reply, Reply]:
        """Sends a request to the real Consul and to our node. Returns both replies, whose statuses must be equal."""
        self.log.append(f"{method} {path} {query or ''} {'' if body is None else body}")
        theirs = self.real.ask(method, f"{path}?{urlencode(query)}", body)
        path, query, body = self._translated([path, query, body])
        ours = self.ours.ask(method, f"{path}?{urlencode(query)}", body)
        assert ours.status == theirs.status, (ours.body, theirs.body)
        return theirs, ours

    def same(self, method: str, path: str, body: Any = None, **query: Any) -> Reply:
        """Like `both`, and compares the bodies; returns the reply of the real Consul."""
        theirs, ours = self.both(method, path, body, **query)
        self.compare(theirs, ours)
        return theirs

    def compare(self, theirs: Reply, ours: Reply) -> None:
        """Compares the bodies of two replies."""
        if theirs.headers["Content-Type"] == "application/json":
            self.match(theirs.json, ours.json)
        else:
            self.match(theirs.body.strip().decode("latin-1"), ours.body.strip().decode("latin-1"))

    def match(self, theirs: Any, ours: Any, name: str = "") -> None:
        """Compares two documents."""
        if isinstance(theirs, dict) and isinstance(ours, dict):
            assert ours.keys() == theirs.keys() - {*ONLY_THEIRS}, (ours, theirs)
            for field in ours:
                self.match(theirs[field], ours[field], field)
        elif isinstance(theirs, list) and isinstance(ours, list):
            assert len(ours) == len(theirs), (ours, theirs)
            for each in zip(theirs, ours, strict=True):
                self.match(*each)
        elif name in INDEXES:
            self.same_index(theirs, ours)
        elif name == "What":
            wanted = self._translated(theirs)
            assert re.sub(r"index \d+ != \d+", "", ours) == re.sub(r"index \d+ != \d+", "", wanted)
        else:
            assert json.dumps(ours) == json.dumps(self._translated(theirs)), name

    def same_index(self, theirs: int, ours: int) -> None:
        """Notes that two indexes stand for the same change."""
        for known, our_known in self.indexes.items():
            assert (known < theirs, known > theirs) == (our_known < ours, our_known > ours), (
                f"their {theirs} is our {ours}, but their {known} is our {our_known}"
            )
        self.indexes[theirs] = ours

    def _translated(self, value: Any) -> Any:
        if isinstance(value, Index):
            return self.indexes[value]
        if isinstance(value, str):
            return UUID.sub(lambda found: self.sessions.get(found[0], found[0]), value)
        if isinstance(value, list):
            return [self._translated(each) for each in value]
        if isinstance(value, dict):
            return {name: self._translated(each) for name, each in value.items()}
        return value
