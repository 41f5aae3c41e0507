"""Merges flat configuration properties from several sources into one tree, without a settings class as a guide."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any

from coordinator_common.budget import spend
from coordinator_common.configuration.names import Kind, Step, Steps, key_of, steps_of
from coordinator_common.configuration.values import Leaf, Properties, is_empty


@dataclass(slots=True, eq=False)
class SourceProperty:
    """One property of one source, called an entry in this package."""

    name: str
    steps: Steps
    value: Leaf
    rank: int
    """The position of its source; 0 has the highest precedence."""


type Cursor = tuple[SourceProperty, int]
"""A position in an entry's name while the tree is walked: the entry, and the number of levels (steps) consumed.

Lists of cursors are in the order of precedence.
"""
type Tree = SourceProperty | list[Tree] | dict[str, Tree]

_POSITIONS = (Kind.INDEX, Kind.ITEM)


def entries_of(sources: Iterable[Properties]) -> list[SourceProperty]:
    """Returns the properties of all sources as entries. The first source has the highest precedence."""
    found: list[SourceProperty] = []
    for rank, source in enumerate(sources):
        spend(1 + len(source))
        found += [
            SourceProperty(name, steps_of(name), value, rank) for name, value in source.items()
        ]
    return found


def split(cursors: Sequence[Cursor]) -> tuple[SourceProperty | None, list[Cursor]]:
    """Returns the entry whose name ends at the current tree node (or None), and the cursors whose names continue.

    If several names end here, the entry with the highest precedence wins, except that an empty mapping loses to any
    other value.
    """
    spend(4 + len(cursors))
    own, below = None, []
    for cursor in cursors:
        entry, at = cursor
        if at < len(entry.steps):
            below.append(cursor)
        elif own is None or own.value == {}:
            own = entry
    return own, below


def elements_of(cursors: Sequence[Cursor]) -> list[list[Cursor]] | None:
    """Groups cursors by the list index that comes next in their names. Returns None unless the indexes are 0, 1, 2…"""
    found: dict[int | None, list[Cursor]] = {}
    for entry, at in cursors:
        found.setdefault(entry.steps[at].position, []).append((entry, at + 1))
    if not all(position in found for position in range(len(found))):
        return None
    return [found[position] for position in range(len(found))]


def values_of(tree: Tree, value_of: Callable[[SourceProperty], Any]) -> Any:
    """Returns a copy of the tree in which each `SourceProperty` is replaced by its value."""
    if isinstance(tree, SourceProperty):
        # Copy lists and mappings: parsed documents are cached and shared, and a program may add to an empty list.
        return tree.value.copy() if isinstance(tree.value, (list, dict)) else value_of(tree)
    if isinstance(tree, dict):
        return {key: values_of(each, value_of) for key, each in tree.items()}
    return [values_of(each, value_of) for each in tree]


def written_length(cursor: Cursor) -> int:
    """Returns how many steps, starting at a cursor, the document writes as one key: 2 for `example.com: 5`.

    Returns 1 if the cursor is in the middle of such a key.
    """
    entry, at = cursor
    if entry.steps[at].joined or entry.steps[at].kind is not Kind.WORD:
        return 1
    # Stop before a step in brackets: the key in `example.com[0]` is `example.com`.
    rest = entry.steps[at + 1 :]
    return 1 + sum(1 for _ in takewhile(lambda step: step.joined and step.kind is Kind.WORD, rest))


class DottedKeys:
    """The keys of one mapping that contain dots, such as `example.com`.

    They show how to split a flat name from another source: `example.com.port` means `port` below that key.
    """

    def __init__(self, keys: Iterable[str]) -> None:
        self._root: dict[str | None, Any] = {}
        for key in keys:
            if "." in key:
                node = self._root
                for word in key.split("."):
                    node = node.setdefault(word, {})
                node[None] = True

    def length(self, cursor: Cursor) -> int:
        """Returns the number of steps of the longest known key that begins at a cursor; 1 if no key begins there."""
        entry, at = cursor
        node, found = self._root, 1
        for end in range(at, len(entry.steps)):
            if entry.steps[end].text not in node:
                break
            node = node[entry.steps[end].text]
            if None in node:
                found = end + 1 - at
        return found


@dataclass
class Merger:
    """Merges entries into a tree.

    Mappings are merged key by key, a list replaces a list as a whole, and an empty value does not override a mapping.
    """

    as_written: bool = False
    """Whether keys are taken literally. If not, dots separate levels, and all spellings of a key are equivalent."""
    winners: list[tuple[Steps, SourceProperty]] = field(default_factory=list)
    """The entries that ended up in the tree, each with the steps that lead to it."""
    gaps: list[SourceProperty] = field(default_factory=list)
    """The entries that try to override single elements of a list, although a list can only be replaced whole."""

    def document(self, entries: Iterable[SourceProperty]) -> dict[str, Tree]:
        """Returns the tree of a whole document, given all entries of its sources."""
        return self.mapping([(entry, 0) for entry in entries], ())

    def mapping(self, cursors: Sequence[Cursor], path: Steps) -> dict[str, Tree]:
        """Merges the properties whose names continue below `path` into a nested dict.

        If `a` and `a.b` both have values, as is common for the levels of loggers, the value of `a.b` is stored beside
        `a`, under the flat key `a.b`.
        """
        found: dict[str, Tree] = {}
        for step, group in self._groups(cursors):
            entry, at = group[0]
            if len(group) == 1 and at == len(entry.steps):
                # Most properties have no rival, and nothing below them.
                spend(5)
                self.winners.append(((*path, step), entry))
                found[step.text] = entry
                continue
            value, section = self._node(group, (*path, step))
            if value is None:
                found[step.text] = section
            else:
                found[step.text] = value
                _add_flat(found, step.text, section)
        return found

    def value(self, cursors: Sequence[Cursor], path: Steps = ()) -> Tree:
        """Merges the properties at and below `path` into one result: a single property, a list or a dict."""
        value, section = self._node(cursors, path)
        if (
            section
            and isinstance(value, SourceProperty)
            and value.rank < split(cursors)[1][0][0].rank
        ):
            return value
        return section if section or value is None else value

    def _node(self, cursors: Sequence[Cursor], path: Steps) -> tuple[Tree | None, dict[str, Tree]]:
        own, below = split(cursors)
        elements, section = _lists_and_sections(below)
        if elements:
            first, after = elements[0][0]
            if own is None or own.value == {} or first.rank <= own.rank:
                own = None
                written_as_list = first.steps[after - 1].kind is Kind.ITEM
                if not section or (written_as_list and first.rank < section[0][0].rank):
                    steps = (Step(str(index), Kind.ITEM) for index in range(len(elements)))
                    pairs = zip(elements, steps, strict=True)
                    return [self.value(each, (*path, step)) for each, step in pairs], {}
                entry, at = section[0]
                if entry.steps[at].kind is Kind.INDEX and entry.rank < first.rank:
                    self.gaps.append(entry)
                # The node also has named keys, so it becomes a mapping. An index in a flat name, as in `a[0]`, then
                # becomes a key of that mapping.
                section = section if written_as_list else below
        if own is None or (section and is_empty(own.value)):
            return None, self.mapping(section, path)
        self.winners.append((path, own))
        return own, self.mapping(section, path) if section else {}

    def _groups(self, cursors: Sequence[Cursor]) -> Iterable[tuple[Step, list[Cursor]]]:
        """Groups the cursors by the mapping key that comes next in their names, and yields each key with its group.

        If sources spell a key differently, the spelling of the source with the lowest precedence is used.
        """
        spend(8 + 3 * len(cursors))
        steps = [entry.steps[at] for entry, at in cursors]
        if self.as_written or "." in "".join([step.text for step in steps]):
            lengths = _key_lengths(cursors) if self.as_written else [1] * len(cursors)
            pairs = list(zip(cursors, lengths, strict=True))
            dotted = DottedKeys({_step(*pair).text for pair in pairs})
            pairs = [(cursor, max(length, dotted.length(cursor))) for cursor, length in pairs]
            steps = [_step(*pair) for pair in pairs]
            following = [(entry, at + length) for (entry, at), length in pairs]
        else:
            following = [(entry, at + 1) for entry, at in cursors]
        groups: dict[str, list[tuple[Step, Cursor]]] = {}
        last: Step | None = None
        for step, cursor in zip(steps, following, strict=True):
            if step is not last:  # The properties of a section share its step.
                last, group = (
                    step,
                    groups.setdefault(step.text if self.as_written else step.canonical, []),
                )
            group.append((step, cursor))
        for group in groups.values():
            if len(group) == 1:
                yield group[0][0], [group[0][1]]
                continue
            spellings = {(entry.rank, step.text) for step, (entry, _) in group}
            if len(spellings) == len({rank for rank, _ in spellings}):
                yield group[-1][0], [cursor for _, cursor in group]
                continue
            # If one source has both `web-1` and `web1`, they are two keys and not two spellings of one key.
            apart: dict[str, list[Cursor]] = {}
            for step, cursor in group:
                apart.setdefault(step.text, []).append(cursor)
            yield from ((Step(text), each) for text, each in apart.items())


def _key_lengths(cursors: Sequence[Cursor]) -> list[int]:
    """Returns how many steps form the key at each cursor.

    A key that is written `a.b` normally has two steps. But if a source of lower precedence has `a: {b: 1}`, the key is
    only `a`, with `b` below it. So `a.b` overrides that value instead of adding a key.
    """
    found = []
    nested: dict[tuple[str, ...], int] = {}
    for entry, at in reversed(cursors):
        length = written_length((entry, at))
        start = tuple(step.text for step in entry.steps[at : at + 2])
        if length == 1:
            nested.setdefault(start, entry.rank)
        found.append(1 if nested.get(start, entry.rank) > entry.rank else length)
    return found[::-1]


def _step(cursor: Cursor, length: int) -> Step:
    """Returns the next `length` steps at a cursor, joined into one step."""
    entry, at = cursor
    if length == 1:
        return entry.steps[at]
    return Step(key_of(entry.steps[at : at + length]), Kind.LITERAL)


def _lists_and_sections(below: list[Cursor]) -> tuple[list[list[Cursor]], list[Cursor]]:
    """Separates the cursors below one tree node into list elements and mapping entries, and returns both.

    If several sources have a list at this node, only the list with the highest precedence is returned.
    """
    if not any(entry.steps[at].kind in _POSITIONS for entry, at in below):
        return [], below
    ranks: dict[int, list[Cursor]] = {}
    for cursor in below:
        ranks.setdefault(cursor[0].rank, []).append(cursor)
    first: list[list[Cursor]] = []
    section: list[Cursor] = []
    for cursors in ranks.values():
        positions = all(entry.steps[at].kind in _POSITIONS for entry, at in cursors)
        if positions and (elements := elements_of(cursors)):
            first = first or elements
        else:
            section += cursors
    return first, section


def _add_flat(found: dict[str, Tree], key: str, section: dict[str, Tree]) -> None:
    for name, each in section.items():
        if isinstance(each, dict):
            _add_flat(found, f"{key}.{name}", each)
        else:
            found[f"{key}.{name}"] = each
