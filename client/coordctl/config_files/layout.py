"""Maps the files of a Spring Cloud Config repository to configuration documents, without I/O.

A name such as `orders-api.yml` is ambiguous: it can be the application `orders-api`, or the profile `api` of `orders`.
Spring need not decide in advance, because each request tells it the application's name. Coordinator must store the file
under one key, so it decides from the other files and from the stored documents.

These decide what such a name means: the option `--application`, the file's `spring.application.name`, the stored
documents, the other files, and `USUAL_PROFILES`. If none of them settles it, `config push` says what it assumed. An
ambiguous name is not enough for `--prune` to delete documents of `orders`.

In the other direction, `config pull` percent-encodes characters that don't belong in the name of a file.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import NamedTuple
from urllib.parse import unquote

from coordinator_common.configuration.documents import FORMATS
from coordinator_common.configuration.keys import DEFAULT_PROFILE, SHARED, Place

USUAL_PROFILES = frozenset(
    {DEFAULT_PROFILE, "dev", "development", "local", "test", "qa", "uat", "stage", "staging"}
    | {"preprod", "prod", "production"}
)
"""Common profile names. They are recognized in a path even if no other file or stored document uses them."""
NEUTRAL_FOLDERS = frozenset({"config", "configs", "shared", "common", "src", "main", "resources"})
"""Common folder names that are never taken for the name of an application."""
OTHER_TOOLS = (
    "*.schema.json",
    "compose.y*ml",
    "docker-compose*.y*ml",
    "catalog-info.yaml",
    "mkdocs.yml",
    "package.json",
    "package-lock.json",
    "pyproject.toml",
    "renovate.json",
)
"""Files that look like documents, but belong to other tools."""

_UNSAFE = re.compile(r'[%/\\:*?"<>|\x00-\x1f\x7f]|^\.|\.(?=schema$)')


class Owner(NamedTuple):
    """The application and the profile that a file is for."""

    application: str
    profile: str


@dataclass(frozen=True)
class Match:
    """The document that a file maps to."""

    place: Place
    guessed: bool = False
    """Whether the application and profile in `place` had to be guessed from an ambiguous file name."""


def format_of(path: PurePosixPath) -> str:
    """Returns the format that the extension of a file names."""
    return path.suffix[1:].lower()


def is_document(path: PurePosixPath) -> bool:
    """Returns whether a file is a configuration document, judging by its name."""
    return format_of(path) in FORMATS and not any(
        fnmatchcase(path.name, each) for each in OTHER_TOOLS
    )


def possible_applications(path: PurePosixPath) -> set[str]:
    """Returns all applications that a file may be for."""
    certain = _certain_owner(path)
    return {application for application, _ in ([certain] if certain else _splits(path.stem))}


def shows_application(path: PurePosixPath, place: Place) -> bool:
    """Returns whether a file's path clearly identifies `place.application` as the application it belongs to.

    For example, `orders-api.yml` does not clearly identify the application `orders`, which may belong to another team.
    """
    return place.profile in USUAL_PROFILES or _certain_owner(path) is not None


def match_files(
    files: Mapping[PurePosixPath, Collection[str]], stored: Collection[Place], label: str
) -> dict[PurePosixPath, Match]:
    """Returns the document that each file maps to.

    `files` maps each path to the application names that the user or the file declares. `stored` has the documents in
    the cluster.
    """
    certain = {path: _certain_owner(path) for path in files}
    existing = {Owner(place.application, place.profile) for place in stored}
    known = existing | set(filter(None, certain.values()))
    profiles = {each.profile for each in known} | USUAL_PROFILES
    applications = {each.application for each in known} | _implied_applications(certain, profiles)
    found = {}
    # Shorter names come first, so that an application is known before the files of its profiles are matched.
    for path in sorted(files, key=lambda path: (len(path.stem), path)):
        owner, guessed = certain[path], False
        if owner is None:
            owner, guessed = _likely_owner(path.stem, files[path], existing, applications, profiles)
        applications.add(owner.application)
        place = Place(owner.application, _profile_of(path, owner), label, format_of(path))
        found[path] = Match(place, guessed)
    return found


def _implied_applications(
    certain: Mapping[PurePosixPath, Owner | None], profiles: Collection[str]
) -> set[str]:
    """Returns each NAME for which there is both a file `NAME.*` and a file `NAME-PROFILE.*` with a known profile.

    For example, `orders-api-prod.yml` shows that `orders-api.yml` is the file of an application.
    """
    stems = {unquote(path.stem) for path in certain}
    return {
        application
        for path, owner in certain.items()
        for application, profile in _splits(path.stem)[1:]
        if owner is None and profile in profiles and application in stems
    }


def _likely_owner(
    stem: str,
    declared: Collection[str],
    existing: Collection[Owner],
    applications: Collection[str],
    profiles: Collection[str],
) -> tuple[Owner, bool]:
    """Splits a file name into the most likely application and profile. Also returns whether that is a guess."""
    splits = _splits(stem)
    whole_name, *hyphenated = splits
    for each in splits:
        if each.application in declared or each in existing:
            return each, False
    with_known_profile = [each for each in hyphenated if each.profile in profiles]
    for each in (whole_name, *with_known_profile):
        if each.application in applications:
            return each, False
    for each in hyphenated:
        if each.application in applications:
            return each, True
    if with_known_profile:
        return with_known_profile[-1], False
    return whole_name, bool(hyphenated)


def _profile_of(path: PurePosixPath, owner: Owner) -> str:
    """Returns the profile of a file.

    If the file's name has no profile, it comes from the innermost folder that is named after one, such as `prod/`.
    """
    folders = [name for name in path.parts[:-1] if name in USUAL_PROFILES]
    return folders[-1] if folders and owner.profile == DEFAULT_PROFILE else owner.profile


def _splits(stem: str) -> list[Owner]:
    """Returns all ways to split a file name into application and profile, with the longest application first."""
    hyphens = [index for index in range(len(stem) - 2, 0, -1) if stem[index] == "-"]
    parts = [(stem, DEFAULT_PROFILE), *((stem[:index], stem[index + 1 :]) for index in hyphens)]
    return [Owner(unquote(application), unquote(profile)) for application, profile in parts]


def _certain_owner(path: PurePosixPath) -> Owner | None:
    """Returns a file's application and profile if its path leaves no doubt about them, and otherwise None.

    There is no doubt if the file is named `application…`, or if it is in an application's folder and is named after
    that application or a common profile.
    """
    general = USUAL_PROFILES | NEUTRAL_FOLDERS
    folders = [unquote(name) for name in path.parts[:-1] if name not in general]
    home = folders[-1] if folders else SHARED
    for application, profile in _splits(path.stem)[::-1]:
        if application in (SHARED, home):
            return Owner(home, profile)
    return Owner(home, path.stem) if folders and path.stem in USUAL_PROFILES else None


def name_files(
    places: Collection[Place],
    beside: Mapping[PurePosixPath, Collection[str]],
    stored: Collection[Place],
    label: str,
) -> dict[Place, PurePosixPath]:
    """Chooses a path for each document that has no file yet.

    The paths are chosen so that a later push maps each file back to its document, in this cluster or in an empty one.
    Files go into the top folder. If a name would be ambiguous there, the application gets a subfolder. `beside` has the
    existing files.
    """
    unclear: set[str] = set()
    while True:
        paths = {place: _path_of(place, place.application in unclear) for place in places}
        counts = Counter([*paths.values(), *beside])
        files = {**dict.fromkeys(paths.values(), ()), **beside}
        readings = [match_files(files, known, label) for known in ((), stored)]
        misread = {
            place.application
            for place, path in paths.items()
            if counts[path] > 1
            or not is_document(path)
            or any(each[path] != Match(place) for each in readings)
        }
        if misread <= unclear:
            return paths
        unclear |= misread


def usual_paths(place: Place) -> list[PurePosixPath]:
    """Returns the usual paths of a document's file, including every path that `name_files` may choose."""
    plain, in_folder = _path_of(place, False), _path_of(place, True)
    of_profile = PurePosixPath(
        _encode(place.profile), f"{_encode(place.application)}.{place.format}"
    )
    found = [plain, in_folder, in_folder.with_name(plain.name)]
    return [*found, of_profile] if place.profile in USUAL_PROFILES - {DEFAULT_PROFILE} else found


def _path_of(place: Place, in_folder: bool) -> PurePosixPath:
    application = _encode(place.application)
    end = "" if place.profile == DEFAULT_PROFILE else f"-{_encode(place.profile)}"
    if not in_folder:
        return PurePosixPath(f"{application}{end}.{place.format}")
    if application in USUAL_PROFILES | NEUTRAL_FOLDERS:
        application = f"%{ord(application[0]):02X}{application[1:]}"
    return PurePosixPath(application, f"{SHARED}{end}.{place.format}")


def _encode(name: str) -> str:
    """Escapes a name for use in a path, so that it can neither hide the file nor lead to another folder."""
    return _UNSAFE.sub(lambda found: f"%{ord(found[0]):02X}", name)
