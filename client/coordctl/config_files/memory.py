"""Remembers what pushes have stored, and finds the changes made in other ways that a push would undo.

The record of an application (see `pushes.py`) decides for each document that it names, and for each that was written
after the record was created. For older documents there is only the history: a version counts as pushed unless it is
known to be another user's.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile

from coordctl.config_files.stored import Stored
from coordctl.readable import rights_of, user_of
from coordinator_client import Access, Client, KeyValue, KeyVersion, Put
from coordinator_common.configuration.changes import changed_properties, loses_changes
from coordinator_common.configuration.keys import Place, place_of, prefix_of
from coordinator_common.configuration.pushes import (
    Heading,
    digest,
    digests_of,
    encode_record,
    heading_of,
    record_key,
)
from coordinator_common.masking import SEALED


@dataclass(frozen=True)
class OtherChange:
    """What has happened to a document since it was pushed."""

    pushed: bytes | None
    """The content before the change; None if there was none, or if it is no longer kept."""
    versions: Sequence[KeyVersion]
    """The versions since then that are kept, the newest first."""


@dataclass(frozen=True)
class _Record:
    digests: dict[str, str] = field(default_factory=dict)
    since: int | None = None
    """The revision at which pushes began to be remembered, if they are."""


class Memory:
    """What is known of earlier pushes. Methods raise CoordinatorError."""

    def __init__(self, client: Client, stored: Stored) -> None:
        self._client, self._stored = client, stored
        self._rights, self._user = rights_of(client), user_of(client)
        self._with_history: dict[str, bool] = {}
        self._kvs: dict[bytes, KeyValue | None] = dict(stored.kvs)
        self._records: dict[str, _Record] = {}

    def may_record(self, application: str) -> bool:
        """Returns whether the user may write the application's record."""
        return self._rights.allow(Access.WRITE, record_key(application))

    def is_unrecorded(self, place: Place) -> bool:
        """Returns whether no push is remembered for a document."""
        return _name(place) not in self._record(place.application).digests

    def other_change(self, place: Place) -> OtherChange | None:
        """Returns what was changed in another way since a document's last push, if anything."""
        return self.undone_by(place, None)

    def versions_of(self, place: Place) -> list[bytes]:
        """Returns the contents that a document is known to have had."""
        return [each.kv.value for each in self._client.history(place.key) if not each.deleted]

    def undone_by(self, place: Place, content: bytes | None) -> OtherChange | None:
        """Returns the change that would be undone if a document got this content. None as content deletes it."""
        kv, record = self._stored.kvs.get(place.key.encode()), self._record(place.application)
        remembered = record.digests.get(_name(place))
        if kv is not None and digest(kv.value) == remembered:
            return None
        if kv is None and remembered is None and not self._has_authors(place.application):
            return None
        # Versions that are newer than the read make the push fail anyway.
        before = kv.mod_revision + 1 if kv else 0
        versions = self._client.history(place.key, before_revision=before)
        if remembered is None and kv and content and self.may_record(place.application):
            # Even a first push must not drop a sealed value that came later than its document, as by a rotation.
            lost = _sealed_in(kv.value) - _sealed_in(content)
            for number, each in enumerate(_since_creation(versions) if lost else ()):
                if lost - _sealed_in(each.kv.value):
                    return OtherChange(each.kv.value, versions[:number])
        last = versions[0].kv.mod_revision if versions else 0
        older = remembered is None and (record.since is None or last < record.since)
        by_author = older or not self.may_record(place.application)

        def is_pushed(version: KeyVersion) -> bool:
            if by_author and version.author in ("", self._user):
                return True
            return not version.deleted and digest(version.kv.value) == remembered

        since = list(takewhile(lambda each: not is_pushed(each), versions))
        pushed = versions[len(since)] if len(since) < len(versions) else None
        base = None if pushed is None or pushed.deleted else pushed.kv.value
        if pushed is not None and not since:
            return None
        if kv is None:
            return None if remembered is None and base is None else OtherChange(base, since)
        corrects = base is not None and content is not None and _replaces_all(kv, base, content)
        if corrects and self._was_pushed(place, kv, versions[len(since) :]):
            return None  # A bad push was taken back, and this is its correction.
        began = base
        if base is None and remembered is None and kv.version == 1:
            began = b"{}" if place.format == "json" else b""
        if content is None or loses_changes(place.format, began, kv.value, content):
            return OtherChange(base, since)
        return None

    def writes(
        self,
        contents: Mapping[Place, bytes | None],
        changed: Iterable[Place],
        message: str,
        is_dropped: Callable[[Place], bool],
    ) -> list[tuple[Put, int]]:
        """Returns the writes that remember a push, each with the revision that its key must still have.

        `contents` has the documents as they are after the push, with None for those that it deletes. `is_dropped` says
        whether the push has decided that a document is not to exist, even if it is gone already.
        """
        wanted: dict[str, dict[str, str]] = {}
        for place, content in contents.items():
            if (name := place.application) not in wanted:
                wanted[name] = {
                    each: value
                    for each, value in self._record(name).digests.items()
                    if (old := place_of((prefix_of(name) + each).encode())) and not is_dropped(old)
                }
            if content is None:
                wanted[name].pop(_name(place), None)
            else:
                wanted[name][_name(place)] = digest(content)
        found, with_changes = [], {place.application for place in changed}
        for name, digests in wanted.items():
            differs = name in with_changes or digests != self._record(name).digests
            if differs and self.may_record(name):
                kv = self._kvs.get(record_key(name))
                value = encode_record(Heading(kv.version + 1 if kv else 1, message), digests)
                found.append((Put(record_key(name), value), kv.mod_revision if kv else 0))
        return found

    def read_again(self, applications: Iterable[str]) -> bool:
        """Reads the records of these applications again, and returns whether one has changed."""
        changed = False
        for name in applications:
            if (kv := self._client.get(key := record_key(name))) != self._kvs.get(key):
                self._kvs[key], changed = kv, True
                self._records.pop(name, None)
        return changed

    def _was_pushed(self, place: Place, now: KeyValue, earlier: Sequence[KeyVersion]) -> bool:
        """Returns whether a document has had its present content before, from a push. Deletions end the search."""
        equal = [each for each in _since_creation(earlier) if each.kv.value == now.value]
        since = self._record(place.application).since or 0
        if any(each.kv.mod_revision < since and each.author in ("", self._user) for each in equal):
            return True
        records = _since_creation(
            self._client.history(record_key(place.application)) if equal else ()
        )
        digests = ((digests_of(each.kv.value) or {}).get(_name(place)) for each in records)
        return digest(now.value) in digests

    def _has_authors(self, application: str) -> bool:
        """Returns whether the history may tell users apart. This saves a request for each document of a new folder."""
        if self._user and application not in self._with_history:
            found = self._client.history(prefix_of(application), prefix=True, limit=1)
            self._with_history[application] = bool(found)
        return self._with_history.get(application, False)

    def _record(self, application: str) -> _Record:
        if application not in self._records:
            self._records[application] = self._read(record_key(application))
        return self._records[application]

    def _read(self, key: bytes) -> _Record:
        if (kv := self._kvs.get(key)) is None:
            return _Record()
        if heading_of(kv.value, kv.version) is None:
            # Something else has written the key, such as an import. The last push still counts, if it is kept.
            earlier = (each.kv for each in _since_creation(self._client.history(key)))
            kv = next((each for each in earlier if heading_of(each.value, each.version)), kv)
        digests = digests_of(kv.value)
        return _Record() if digests is None else _Record(digests, kv.create_revision)


def _sealed_in(content: bytes) -> set[str]:
    return {each[0] for each in SEALED.finditer(content.decode(errors="replace"))}


def _since_creation(versions: Iterable[KeyVersion]) -> Iterable[KeyVersion]:
    """Returns the newest versions of a key, back to its last deletion."""
    return takewhile(lambda each: not each.deleted, versions)


def _replaces_all(now: KeyValue, pushed: bytes, content: bytes) -> bool:
    """Returns whether `content` brings back none of the pushed values that the document has lost."""
    lost = set(changed_properties(now.key, pushed, now.value))
    return bool(lost) and lost <= set(changed_properties(now.key, pushed, content))


def _name(place: Place) -> str:
    return place.key.removeprefix(prefix_of(place.application))
