"""Checks configuration documents before they are stored, for errors and for surprises such as overridden values."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from coordinator_common.configuration.documents import FORMATS, read_properties
from coordinator_common.configuration.keys import Place
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.rollouts import NEXT
from coordinator_common.configuration.sources import Documents, Request
from coordinator_common.configuration.text import InvalidDocument, decode

NAMES_SHOWN = 5


def checked(place: Place, content: bytes) -> str:
    """Checks that programs can read a document, and returns its text as it is stored. Raises InvalidDocument."""
    try:
        _documents(place, {place.key.encode(): content}).parts(place)
    except InvalidDocument as error:
        # Raise the underlying error instead, whose message does not name the key.
        cause = error.__cause__
        raise cause if isinstance(cause, InvalidDocument) else error from None
    return decode(content)


def warnings(place: Place, before: bytes | None, entries: Mapping[bytes, bytes]) -> Iterator[str]:
    """Yields warnings about writing a document, for example that another document overrides its values.

    `before` is the document's old content. `entries` are the application's keys and values after the write.
    """
    if (
        before is not None
        and _is_empty(place, entries[place.key.encode()])
        and not _is_empty(place, before)
    ):
        yield f"{place.key}: an empty file replaces this document"
    yield from rollout_warnings(place, entries)
    yield from _hidden(place, entries)


def rollout_warnings(place: Place, entries: Mapping[bytes, bytes]) -> Iterator[str]:
    """Yields a warning if a rollout of the document is in progress."""
    if (place.key + NEXT).encode() in entries:
        yield f"{place.key}: some programs keep the version of its rollout: see `coordctl config rollout`"


def _is_empty(place: Place, content: bytes) -> bool:
    try:
        return not any(read_properties(place.format, content))
    except InvalidDocument:
        return False


def _documents(place: Place, entries: Mapping[bytes, bytes]) -> Documents:
    current = (each for each in entries.items() if not each[0].endswith(NEXT.encode()))
    return Documents(current, Request((place.application,), (place.profile,), place.label))


def _hidden(place: Place, entries: Mapping[bytes, bytes]) -> Iterator[str]:
    """Yields a warning for each other document of the same profile that overrides properties of this document."""
    try:
        merged = Merged(_documents(place, entries).sources((place.profile,)), resolve=False)
    except InvalidDocument as error:
        if error.where != place.key:
            yield f"programs can't use {place.key} until this is corrected: {error}"
        return
    names: dict[str, list[str]] = {}
    for source in merged.sources:
        for name, other in merged.hidden_in(source).items() if source.place == place else ():
            if other.place != place:
                names.setdefault(other.place.key, []).append(name)
    for key, hidden in names.items():
        winner = f"the single values below {key} hide" if key.endswith("/") else f"{key} hides"
        yield f"{place.key}: {winner} {some(hidden)}"


def some(names: Sequence[str]) -> str:
    """Joins the first few names of a list for a message, and says how many more there are."""
    more = len(names) - NAMES_SHOWN
    return ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def check_schema(place: Place, content: bytes, schemas: Mapping[bytes, bytes]) -> Iterator[str]:
    """Checks a document against its schema, and yields warnings. Raises InvalidDocument if it does not fit.

    `schemas` maps the key of each document to its schema. The nodes repeat the check when the document is written.
    """
    key = place.key.encode()
    if key not in schemas:
        for other in (replace(place, format=format).key for format in FORMATS):
            if other.encode() in schemas:
                yield f"{place.key}: the schema of {other} does not apply to it"
        return
    try:
        from coordinator_common.configuration.schemas.checks import Unfit, check
    except ModuleNotFoundError:
        yield f"{place.key}: only a real push checks its schema, unless you install jsonschema-rs"
        return
    try:
        check(key, content, schemas[key])
    except Unfit as error:
        raise InvalidDocument(str(error)) from None
