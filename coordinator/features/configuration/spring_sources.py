"""Turns configuration documents into the property sources that Spring programs receive.

A document can have several *parts*, such as the sections between `---` lines in YAML. Each part can have activation
conditions, which limit it to certain profiles or cloud platforms. Three behaviours of Spring programs determine which
sources an answer lists:

- A refresh replaces sources by name, and never removes a source. To clear the values of a deleted document, the answer
  must still list it, as an empty source. So the names of the sources depend only on the request, not on which documents
  and parts exist.
- A program asks twice: the *first answer* is for the profile `default`, and the *second answer* is for the program's
  own profiles. If both answers have a source with the same name, the program keeps the first. So a document's main
  source has only the parts that apply to every program. The values of the other parts go into sources whose names
  differ between the two answers.
- Only the program knows whether `codes[0]` belongs to a list or to a mapping. If it is a list, it replaces the whole
  list of an earlier part, including `codes[1]`. If it is a mapping, the earlier `codes[1]` must survive. So such
  properties, which are dropped when the parts are joined, go into an extra source with lower precedence. That source
  has the same name in both answers, because Spring would place a source with a new name above all sources of the first
  answer.

Values of conditional parts are in sources such as `orders (parts for profiles)`. If the last part for a platform other
than `kubernetes` is deleted, running programs keep its values until they restart.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import NamedTuple

from coordinator_common.configuration.keys import DEFAULT_LABEL, DEFAULT_PROFILE, Place
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.names import Kind, canonical, steps_of
from coordinator_common.configuration.profiles import (
    NO_PLATFORM,
    ON_PLATFORM,
    ON_PROFILE,
    PLATFORMS,
    chooses_profiles,
    is_condition,
)
from coordinator_common.configuration.sources import Documents, Source
from coordinator_common.configuration.values import Leaf

ALWAYS_LISTED = "kubernetes"
"""The cloud platform whose sources are listed in every answer for a Spring program.

To keep the answers small, any other platform is listed only if an activation condition names it.
"""


@dataclass
class PropertySource:
    """A Spring property source, which is a named set of properties."""

    name: str
    properties: dict[str, Leaf] = field(default_factory=dict)
    origins: dict[str, str] = field(default_factory=dict)
    """Maps each property name to the title of the document, or part of a document, that defines the property."""

    def add(self, name: str, value: Leaf, source: Source) -> None:
        """Adds a property."""
        self.properties[name], self.origins[name] = value, source.title


class _Property(NamedTuple):
    """A property, with the part of a document that defines it."""

    name: str
    value: Leaf
    source: Source


_ByOwner = dict[Place, list[_Property]]
"""Properties, grouped by the application, profile and label of their documents; see `_owner`."""


def property_sources(
    documents: Documents, requested: Sequence[str], *, for_spring: bool, with_label: bool
) -> Iterator[PropertySource]:
    """Yields the sources of an answer, the one with the highest precedence first. Raises InvalidDocument.

    `for_spring` means that the client is a Spring program. Only that program knows its cloud platform, so the sources
    carry activation conditions for it to check. `with_label` puts the label into the names of the sources. Otherwise
    the names are the same for all labels, so that the new sources replace the old sources when a program falls back to
    another label.
    """
    first_answer = tuple(requested) == (DEFAULT_PROFILE,)
    # Every Spring program gets the first answer, whatever its profiles are. Profile groups and
    # `spring.profiles.include` are not expanded for that answer, because the program does that itself.
    profiles = requested if first_answer and for_spring else documents.profiles(requested)
    places = list(documents.places(profiles))
    sources = documents.sources(profiles, "" if for_spring else NO_PLATFORM)
    conditional = {"": _conditional_values(sources)}
    if for_spring:
        conditional |= _platform_values(documents, profiles, places)
    general = _unconditional_parts(sources, may_choose_profiles=first_answer or not for_spring)

    def title(place: Place) -> str:
        return (place if with_label else replace(place, label=DEFAULT_LABEL)).title

    for owner, group in groupby(places, _owner):
        for platform, values in reversed(conditional.items()):
            yield _conditional_source(
                title(owner), values.get(owner, ()), platform, first_answer=first_answer
            )
        joined = [_joined(title(place), general.get(place, [])) for place in group]
        yield from joined
        if for_spring:
            parts = [part for place in general if _owner(place) == owner for part in general[place]]
            yield _numbered_keys(f"{title(owner)} (numbered keys)", parts, joined)


def _platform_values(
    documents: Documents, profiles: Sequence[str], places: Sequence[Place]
) -> dict[str, _ByOwner]:
    """Returns the platforms that an answer lists, each with the properties that apply only on that platform."""
    named = {part.directives.on_platform for each in places for part in documents.parts(each)}
    found: dict[str, _ByOwner] = {}
    for platform in PLATFORMS:
        if platform in named:
            found[platform] = _conditional_values(documents.sources(profiles, platform), platform)
        elif platform == ALWAYS_LISTED:
            found[platform] = {}
    return found


def _unconditional_parts(
    sources: Sequence[Source], *, may_choose_profiles: bool
) -> dict[Place, list[Source]]:
    """Returns the parts that have no activation condition, grouped by document."""
    found: dict[Place, list[Source]] = {}
    for source in sources:
        if not source.directives.conditional:
            part = source if may_choose_profiles else _without_choice_of_profiles(source)
            found.setdefault(source.place, []).append(part)
    return found


def _conditional_source(
    title: str, properties: Sequence[_Property], platform: str, *, first_answer: bool
) -> PropertySource:
    """Returns a source with properties of conditional parts, and with the conditions that the program must check."""
    whom = DEFAULT_PROFILE if first_answer else "profiles"
    where = f" on {platform}" if platform else ""
    found = PropertySource(f"{title} (parts for {whom}{where})")
    for each in properties:
        found.add(each.name, each.value, each.source)
        if platform:
            found.add(ON_PLATFORM, platform, each.source)
        if first_answer and each.source.directives.on_profile is not None:
            found.add(ON_PROFILE, DEFAULT_PROFILE, each.source)
    return found


def _owner(place: Place) -> Place:
    """Returns `place` without its format, so that documents that differ only in file format are grouped together."""
    return replace(place, format="")


def _without_choice_of_profiles(source: Source) -> Source:
    """Returns a source without the properties that choose profiles, such as `spring.profiles.include`.

    A Spring program does not start if its second answer has such a property. The first answer keeps them.
    """
    kept = {name: value for name, value in source.properties.items() if not chooses_profiles(name)}
    return replace(source, properties=kept)


def _conditional_values(sources: Sequence[Source], platform: str = "") -> _ByOwner:
    """Returns the properties of conditional parts that no other source overrides, grouped by `_owner`.

    If `platform` is given, only parts with a condition on the platform count.
    """
    owners = {
        rank: _owner(source.place)
        for rank, source in enumerate(sources)
        if (source.directives.on_platform if platform else source.directives.conditional)
    }
    found: _ByOwner = {}
    for entry in Merged(sources).winners.values() if owners else ():
        if entry.rank in owners and not is_condition(entry.name):
            value = _Property(entry.name, entry.value, sources[entry.rank])
            found.setdefault(owners[entry.rank], []).append(value)
    return found


def _numbered_keys(
    title: str, parts: Sequence[Source], joined: Sequence[PropertySource]
) -> PropertySource:
    """Returns the extra source for indexed properties, such as `codes[1]`, that merging `parts` has dropped.

    The module's docstring explains why Spring needs them.
    """
    found = PropertySource(title)
    seen = {canonical(name) for each in joined for name in each.properties}
    for part in parts:
        for name, value in part.properties.items():
            numbered = any(step.kind is Kind.INDEX for step in steps_of(name))
            if numbered and not chooses_profiles(name) and canonical(name) not in seen:
                seen.add(canonical(name))
                found.add(name, value, part)
    return found


def _joined(name: str, parts: Sequence[Source]) -> PropertySource:
    """Returns the parts of a document as one source."""
    found = PropertySource(name)
    if len(parts) == 1:
        for each, value in parts[0].properties.items():
            found.add(each, value, parts[0])
    elif parts:
        for each, entry in Merged(parts).winners.items():
            found.add(each, entry.value, parts[entry.rank])
    return found
