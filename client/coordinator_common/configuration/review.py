"""Checks configuration documents before they are stored. Every writer of documents asks `check_write`."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from coordinator_common.budget import spend
from coordinator_common.configuration.documents import FORMATS, read_properties
from coordinator_common.configuration.keys import FILES, Place, place_of
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.names import Kind, join, steps_of, written_of
from coordinator_common.configuration.profiles import check_conditions
from coordinator_common.configuration.rollouts import NEXT, read_next
from coordinator_common.configuration.shown_names import count_masks, shown_name
from coordinator_common.configuration.sources import Documents, Request
from coordinator_common.configuration.text import InvalidDocument, decode
from coordinator_common.configuration.values import Leaf, budgeted
from coordinator_common.masking import NOT_A_VALUE, has_mask

NAMES_SHOWN = 5

type Entries = Mapping[bytes, bytes]
"""Keys below /config/ with their values."""

_BLANK = re.compile(r"(?:\s|---|null)*+")
"""Matches what a failed step of a pipeline leaves in its output file."""
_OCTAL_OR_BASE_60 = re.compile(r"[-+]?(?:0[0_]*+[1-7]_*+[0-7][0-7_]*+|[0-9_]++:[0-9:._]++)")
"""Matches numbers of YAML 1.1 that differ from their decimal reading. So it matches `010`, but not `007`."""
_YAML = ("yml", "yaml")


class HiddenDocument(InvalidDocument):
    """Another document would keep the values of a document from the programs."""


def check_write(key: bytes, before: Entries, after: Entries, *, restores: bool = False) -> None:
    """Decides whether a key may get its value in `after`. Raises InvalidDocument, whose message does not name the key.

    `before` and `after` are the application's entries around the whole write, as far as the writer may read them. The
    key may hold a document, its rollout or a single value. Other keys pass, and so do deletions.

    What programs can't read is always refused. So is what is probably an accident, unless the write `restores` a value
    that was stored before, as a rollback or a copy does.
    """
    own = key.removesuffix(NEXT.encode())
    if key not in after or (place := place_written(key)) is None:
        return
    if (content := _content(key, after)) is None:
        raise InvalidDocument("a rollout has a document, a percent from 0 to 100, and labels")
    text = checked(place, content)
    widens = key != own and key in before and _content(key, before) == content
    if not widens:
        _check_merge(place, before, {**after, own: content})
    if restores or widens:
        return
    if masks := _masks(place, content):
        # What is stored already must not block other changes.
        known = _masks(place, before.get(own, b""))
        if names := sorted({name for name, _ in masks - known}):
            raise InvalidDocument(f"{some(names)} {NOT_A_VALUE}")
    if not place.format:
        return
    if _BLANK.fullmatch(text) and own in before and not _is_empty(place, before[own]):
        empty = "{}" if place.format == "json" else "only a comment"
        raise InvalidDocument(
            f"it is empty, and would remove all settings of the stored document: if you mean that, write {empty}"
        )
    _check_parts(place, content)
    if place.format in _YAML:
        # A document that the same write removes may be this one under its former name.
        _check_numbers(content, {own, own + NEXT.encode(), *(before.keys() - after.keys())}, before)
    _check_not_hidden(place, before, {**after, own: content})


def check_writes(
    before: Entries,
    writes: Mapping[bytes, bytes | None],
    *,
    restores: bool = False,
    origins: Mapping[bytes, bytes] | None = None,
) -> None:
    """Asks `check_write` about each key that changes; None deletes one. Raises InvalidDocument, which names it.

    `origins` has the key of the original for each key that is a copy.
    """
    after = {key: value for key, value in {**before, **writes}.items() if value is not None}
    before = dict(before)
    for key, origin in (origins or {}).items():
        # A copy may keep the numbers of its original, as a renamed document does. So present it as a rename.
        if (
            (value := writes.get(key))
            and origin not in writes
            and origin.endswith(key[key.rfind(b".") :])
        ):
            before[origin] = value
            after.pop(origin, None)
    for key, value in writes.items():
        if value != before.get(key):
            try:
                with budgeted():
                    check_write(key, before, after, restores=restores)
            except InvalidDocument as error:
                raise InvalidDocument(str(error), where=key.decode()) from None


def place_written(key: bytes) -> Place | None:
    """Returns the document or single value that a key holds, or whose rollout it holds. A file is neither."""
    place = place_of(key.removesuffix(NEXT.encode()))
    return None if place is None or place.name.startswith(FILES) else place


def checked(place: Place, content: bytes) -> str:
    """Checks that programs can read a document or single value, and returns its text. Raises InvalidDocument."""
    try:
        _documents(place, {place.key.encode(): content}).parts(replace(place, name=""))
    except InvalidDocument as error:
        # Raise the underlying error instead, whose message does not name the key.
        cause = error.__cause__
        raise cause if isinstance(cause, InvalidDocument) else error from None
    return decode(content)


def check_stored(place: Place, content: bytes) -> None:
    """Raises InvalidDocument if a document by itself is unreadable, or gives its parts to the wrong programs."""
    checked(place, content)
    if place.format:
        _check_parts(place, content)
    _check_merge(place, {}, {place.key.encode(): content})


def _check_parts(place: Place, content: bytes) -> None:
    """Refuses conditions and dividers that would not work as they seem to."""
    if place.format == "properties":
        from coordinator_common.configuration.properties_text import check_dividers

        check_dividers(decode(content))
    parts = read_properties(place.format, content)
    for part in parts:
        check_conditions(part, alone=len(parts) == 1)


def _check_merge(place: Place, before: Entries, after: Entries) -> None:
    """Refuses a document that brings a new fault into the merged settings of its profile.

    A fault that was there before, or that the other documents have without this one, must not block a repair.
    """
    key = place.key.encode()
    if not place.format:
        after = {key: after[key]}  # A single value is judged by itself.
    elif not any(
        (isinstance(value, str) and "${" in value)
        or any(step.kind is Kind.INDEX for step in steps_of(name))
        for name, value in _properties(place.format, after[key])
    ):
        return
    if faults := _merge_faults(place, after):
        others = {each: value for each, value in after.items() if each != key}
        known = _merge_faults(place, before) | _merge_faults(place, others)
        for fault, reason in faults.items():
            if fault not in known:
                raise InvalidDocument(reason.removeprefix(f"{place.key}: "))


def _merge_faults(place: Place, entries: Entries) -> dict[object, str]:
    """Returns the faults of a profile's merged settings, or none if one of its documents can't be parsed."""
    try:
        return Merged(_documents(place, entries).sources((place.profile,))).certain_faults()
    except InvalidDocument:
        return {}


def _content(key: bytes, entries: Entries) -> bytes | None:
    """Returns the document that a key holds. For a rollout, that is the next version, or None if it is malformed."""
    if not key.endswith(NEXT.encode()):
        return entries[key]
    following = read_next(entries[key])
    return None if following is None else following.document.encode()


def _properties(format: str, content: bytes | None) -> list[tuple[str, Leaf]]:
    """Returns the properties of all parts of a document, or none if it is missing or can't be parsed."""
    try:
        return [each for part in read_properties(format, content or b"") for each in part.items()]
    except InvalidDocument:
        return []


def _masks(place: Place, content: bytes) -> set[tuple[str, str]]:
    """Returns the names and values of the properties that were copied from masked output."""
    found: Sequence[tuple[str, Leaf]] = (
        _properties(place.format, content)
        if place.format
        else [(place.name, content.decode(errors="replace"))]
    )
    texts = ((name, text) for name, text in found if isinstance(text, str) and not text.isascii())
    return {each for each in texts if has_mask(*each)}


def _check_numbers(content: bytes, earlier: Collection[bytes], before: Entries) -> None:
    """Refuses octal and base-60 numbers, except those that one of the `earlier` keys has at the same property."""
    found = _odd_numbers(content)
    for key in before.keys() & earlier if found else ():
        if (place := place_of(key.removesuffix(NEXT.encode()))) and place.format in _YAML:
            for each in _odd_numbers(_content(key, before)):
                found.pop(each, None)
    if found:
        raise InvalidDocument(
            f"{some(list(dict.fromkeys(found.values())))}: YAML reads digits with a leading zero or a colon as another "
            "number (0100 as 64, 22:30 as 1350): put the text in quotes, or write a plain decimal number"
        )


def _odd_numbers(content: bytes | None) -> dict[tuple[str, ...], str]:
    """Returns the names of a YAML document's octal and base-60 numbers, whether they are values or keys.

    Each is identified by its path and its text. The path has no positions, so that the elements of a list may move.
    """
    found = {}
    for name, _ in _properties("yaml", content):
        steps = steps_of(name)
        spend(len(steps))
        texts = [(steps, written)] if (written := written_of(name)) else []
        if not texts and "[" not in name:
            continue
        # The flat name has the number that a key stands for, and the step has the key's text.
        texts += (
            (steps[:end], step.text)
            for end, step in enumerate(steps, 1)
            if step.kind is Kind.LITERAL and f"[{step.text}]" not in name
        )
        for path, text in texts:
            if _OCTAL_OR_BASE_60.fullmatch(text):
                words = (step.canonical for step in path if step.kind is not Kind.ITEM)
                found[*words, text] = join(path)
    return found


def _check_not_hidden(place: Place, before: Entries, after: Entries) -> None:
    """Refuses a document whose new values a stored document would hide, if that can't be meant as an override.

    That is so if both are YAML, or if the other document hides every value. Both happen when a file is renamed or
    converted and its old document stays. Documents that are written together are meant to be used together.
    """
    key = place.key.encode()
    stronger = (replace(place, format=each) for each in FORMATS[: FORMATS.index(place.format)])
    rivals = {
        each
        for each in stronger
        if (stored := before.get(each.key.encode())) and stored == after.get(each.key.encode())
    }
    if not rivals or key not in after:
        return
    try:
        hidden = _hidden(place, after)
    except InvalidDocument:
        return
    properties = _properties(place.format, after[key])
    old = {(name, repr(value)) for name, value in _properties(place.format, before.get(key))}
    new = {name for name, value in properties if (name, repr(value)) not in old}
    for other, names in hidden.items():
        lost = [name for name in names if name in new]
        both_yaml = other.format in _YAML and place.format in _YAML
        if other in rivals and lost and (both_yaml or len(names) == len(properties)):
            raise HiddenDocument(
                f"programs would not get {some(lost)}, because {other.key} takes precedence: "
                "change that document instead, or delete it"
            )


def warnings(place: Place, before: bytes | None, entries: Entries) -> Iterator[str]:
    """Yields warnings about writing a document, for example that another document overrides its values.

    `before` is the document's old content. `entries` are the application's keys and values after the write.
    """
    if _is_empty(place, entries[place.key.encode()]) and (
        before is None or not _is_empty(place, before)
    ):
        yield f"{place.key}: the document has no settings"
    yield from rollout_warnings(place, entries)
    try:
        hidden = _hidden(place, entries)
    except InvalidDocument as error:
        if error.where != place.key:
            yield f"programs can't use {place.key} until this is corrected: {error}"
        return
    for other, names in hidden.items():
        winner = (
            f"{other.key} hides" if other.format else f"the single values below {other.key} hide"
        )
        yield f"{place.key}: {winner} {some(count_masks(names))}"


def rollout_warnings(place: Place, entries: Entries) -> Iterator[str]:
    """Yields a warning if a rollout of the document is in progress."""
    if (place.key + NEXT).encode() in entries:
        yield f"{place.key}: some programs keep the version of its rollout: see `coordctl config rollout`"


def _is_empty(place: Place, content: bytes) -> bool:
    try:
        return not any(read_properties(place.format, content))
    except InvalidDocument:
        return False


def _documents(place: Place, entries: Entries) -> Documents:
    current = (each for each in entries.items() if not each[0].endswith(NEXT.encode()))
    return Documents(current, Request((place.application,), (place.profile,), place.label))


def _hidden(place: Place, entries: Entries) -> dict[Place, list[str]]:
    """Returns the properties of a document that each other one of its profile overrides. Raises InvalidDocument."""
    sources = _documents(place, entries).sources((place.profile,))
    if not sources or sources[0].place == place:
        return {}
    merged = Merged(sources, resolve=False)
    names: dict[Place, list[str]] = {}
    for source in merged.sources:
        for name, other in merged.hidden_in(source).items() if source.place == place else ():
            if other.place != place:
                shown = shown_name(name, repr(source.properties.get(name)))
                names.setdefault(other.place, []).append(shown)
    return names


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
