"""Maps the files of a Spring Cloud Config repository to configuration documents, without I/O.

A name such as `orders-api.yml` is ambiguous: it can be the application `orders-api`, or the profile `api` of `orders`.
Spring need not decide in advance, because each request tells it the application's name. Coordinator must store the file
under one key, so it decides from the other files and from the stored documents.

These decide what such a name means, in this order: the options, the file's `spring.application.name`, the stored
documents, the other files, and the usual names of profiles and applications. If two readings remain, the file has a
doubt, and `config push` refuses it. An ambiguous name is not enough for `--prune` to delete documents of `orders`.

In the other direction, `config pull` percent-encodes characters that don't belong in the name of a file.
"""

import re
import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import PurePath, PurePosixPath
from typing import NamedTuple
from urllib.parse import unquote

from coordinator_common.configuration.documents import FORMATS
from coordinator_common.configuration.keys import DEFAULT_PROFILE, SHARED, Place

USUAL_PROFILES = frozenset(
    {DEFAULT_PROFILE, "dev", "development", "local", "test", "qa", "uat", "stage", "staging"}
    | {"preprod", "prod", "production"}
)
"""Common profile names. They are recognized in a path even if no other file or stored document uses them."""
USUAL_ENDINGS = frozenset(
    {
        "service",
        "svc",
        "server",
        "gateway",
        "api",
        "app",
        "client",
        "worker",
        "dashboard",
        "ui",
        "web",
    }
)
"""Words that often end the name of an application, as in `cart-service`, and don't name a profile."""
NEUTRAL_FOLDERS = frozenset({"config", "configs", "shared", "common", "src", "main", "resources"})
"""Common folder names that are never taken for the name of an application."""
FOLDERS_FOR_ALL = NEUTRAL_FOLDERS | {"base", "defaults", "global", "all"}
"""Folder names that are no profiles, even beside the folders of profiles."""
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

_REGION = re.compile(
    r"(?i)(eu|us|uk|ap|emea|apac|asia|europe)([-_]?(north|south|east|west|central|\d).*)?"
)
_UNSAFE = re.compile(r'[%/\\:*?"<>|\x00-\x1f\x7f]|^\.|\.(?=schema$)')


class Owner(NamedTuple):
    """The application and the profile that a file is for."""

    application: str
    profile: str


@dataclass(frozen=True)
class Match:
    """The document that a file maps to."""

    place: Place
    doubt: str = ""
    """Why `place` may not be what is meant, and how to say what is. It is empty if there is no doubt."""
    others: tuple[Place, ...] = ()
    """The stored documents that another reading of the file's name would give."""


@dataclass(frozen=True)
class Declared:
    """The names that the user has declared with options."""

    applications: Collection[str] = ()
    profiles: Collection[str] = ()


def format_of(path: PurePosixPath) -> str:
    """Returns the format that the extension of a file names."""
    return path.suffix[1:].lower()


def is_document(path: PurePosixPath) -> bool:
    """Returns whether a file is a configuration document, judging by its name."""
    return format_of(path) in FORMATS and not any(
        fnmatchcase(path.name, each) for each in OTHER_TOOLS
    )


def profile_in(path: PurePath, application: str, stored: Collection[str]) -> str | None:
    """Returns the profile that the path of one of an application's files names, or None if the name is unfamiliar.

    `stored` has the profiles for which the application has documents.
    """
    known = {each.lower(): each for each in (*USUAL_PROFILES, *stored) if each != DEFAULT_PROFILE}
    # This leaves `prod` of prod.yaml, shop-prod.yml, application-prod.yml and .env.prod.
    name = re.sub(rf"(?i)\.({'|'.join(FORMATS)})$", "", path.name)
    rest = re.sub(rf"(?i)^({re.escape(application)}|{SHARED}|\.env)([-._]|$)", "", name)
    general = rest.lower() in ("", DEFAULT_PROFILE, "config", "settings")
    if rest != name and not general:
        return known.get(rest.lower(), rest)
    # A profile may have a number, as in prod2.yaml, or touch the application's name, as in shopProd.yaml.
    names = "|".join(map(re.escape, sorted((*known, "prd", "stg"), key=len, reverse=True)))
    edge = rf"[\W_]|{re.escape(application)}"
    word = re.compile(rf"(?i)(?:^|{edge})((?:{names})\d*)(?=$|{edge})")
    if found := word.search(rest):
        return known.get(found[1].lower(), found[1])
    folders = [each for each in path.parts[:-1] if each not in (application, *NEUTRAL_FOLDERS)]
    for whole in (rest, *folders[-1:]):
        # A name such as dev-portal is no profile, but prod-eu and shop-prod are.
        left = word.sub("", whole).strip("-_")
        if _REGION.fullmatch(left) or (whole != left and left in ("", application)):
            profile = whole.removeprefix(f"{application}-")
            return known.get(profile.lower(), profile)
    return DEFAULT_PROFILE if general else None


def possible_applications(path: PurePosixPath) -> set[str]:
    """Returns the applications that a file may be for."""
    certain = _certain_owner(path)
    return {application for application, _ in ([certain] if certain else _splits(path.stem))}


def shows_application(path: PurePosixPath, place: Place) -> bool:
    """Returns whether a file's path clearly identifies `place.application` as the application it belongs to.

    For example, `orders-api.yml` does not clearly identify the application `orders`, which may belong to another team.
    """
    return place.profile in USUAL_PROFILES or _certain_owner(path) is not None


def match_files(
    files: Mapping[PurePosixPath, Collection[str]],
    stored: Collection[Place],
    label: str,
    declared: Declared = Declared(),
) -> dict[PurePosixPath, Match]:
    """Returns the document that each file maps to.

    `files` maps each path to the application names that the file declares. `stored` has the documents in the cluster.
    """
    repository = _Repository(files, stored, declared)
    return {path: repository.match(path, label) for path in sorted(files)}


class _Repository:
    """What the options, the files and the stored documents reveal about applications and profiles."""

    def __init__(
        self,
        files: Mapping[PurePosixPath, Collection[str]],
        stored: Collection[Place],
        declared: Declared,
    ) -> None:
        self._files, self._declared = files, declared
        self._stored: dict[Owner, list[Place]] = {}
        for place in stored:
            self._stored.setdefault(Owner(place.application, place.profile), []).append(place)
        self._applications = {*declared.applications, *(each.application for each in stored)}
        self._profiles = {*USUAL_PROFILES, *declared.profiles, *(each.profile for each in stored)}
        self._profile_folders = USUAL_PROFILES - {*declared.applications} | {*declared.profiles}
        """The names of folders whose files are for the profile of that name."""
        self._profile_folders |= {name for path in files for name in self._stored_profiles(path)}
        self._odd_folders = self._find_odd_folders()
        self._profile_folders |= self._profiles.intersection(self._odd_folders.values())
        self._certain = {
            path: _certain_owner(path, self._profile_folders, declared.applications)
            for path in files
        }
        self._contested: dict[PurePosixPath, list[Owner]] = {}
        """The readings of each file `application…` that may also be for the application that such a file names."""
        self._follow_own_names()
        self._profiles |= {owner.profile for owner in self._certain.values() if owner}
        self._applications |= {owner.application for owner in self._certain.values() if owner}
        self._homes = {
            path.parent
            for path, owner in self._certain.items()
            if owner and path.stem in self._profile_folders
        }
        """The folders that have a file with just the name of a profile, as `shop/prod.yml`."""
        stems = {unquote(path.stem) for path in files}
        self._suggested = {
            each.application
            for path, owner in self._certain.items()
            for each in _splits(path.stem)
            if owner is None and self._is_suggested(each, path)
        }
        """The applications that the end of some file's name suggests."""
        # A name is an application's if it has no hyphen, or if a profile's file has it too, as `orders-api-prod.yml`
        # has the name of `orders-api.yml`.
        for path, owner in self._certain.items():
            if owner or path.parent in self._homes:
                continue
            whole, *hyphenated = _splits(path.stem)
            if not hyphenated and whole.application not in self._profile_folders:
                self._applications.add(whole.application)
            for application, profile in hyphenated:
                if profile in self._profiles and application in stems:
                    self._applications.add(application)

    def _stored_profiles(self, path: PurePosixPath) -> Iterator[str]:
        """Yields each name in a path that, taken as a profile, makes the file that of a stored document."""
        usual = _certain_owner(path)
        # A folder that is the home of a stored document remains an application's.
        homes = {usual.application} if usual and usual in self._stored else set()
        for name in {*path.parts[:-1], path.stem} - {*homes, *self._declared.applications}:
            owner = _certain_owner(path, {*USUAL_PROFILES, name})
            if owner or name != path.stem:
                application, profile = owner or _splits(path.stem)[0]
                if profile in (name, DEFAULT_PROFILE) and Owner(application, name) in self._stored:
                    yield name

    def _find_odd_folders(self) -> dict[PurePosixPath, str]:
        """Returns the files in a folder that may be a profile's, each with the folder's name.

        Strong signs count even against a stored document, which may be giving one environment's values to all. Weak
        signs count only until the file's document is stored.
        """
        profiles = self._profile_folders - {DEFAULT_PROFILE}
        owners = {
            path: _certain_owner(path, self._profile_folders, self._declared.applications)
            for path in self._files
        }
        applications = {
            *self._applications,
            *(owner.application if owner else unquote(path.stem) for path, owner in owners.items()),
        }
        levels = [
            (path, path.parts[:index], name, path.parts[index + 1 :])
            for path in self._files
            for index, name in enumerate(path.parts[:-1])
        ]
        of_profiles = {(above, below) for _, above, name, below in levels if name in profiles}
        parents_of_profiles = {above for above, _ in of_profiles}
        namesakes: dict[Owner | str, set[PurePosixPath]] = {}
        for path, owner in owners.items():
            if profiles.isdisjoint(path.parts[:-1]):
                namesakes.setdefault(owner or path.stem, set()).add(path.parent)
        plain = {*FOLDERS_FOR_ALL, *self._profile_folders, *self._declared.applications}
        found = {}
        for path, above, name, below in levels:
            if unquote(name) in plain or f"{path.stem}-".startswith(f"{name}-"):
                continue
            owner = owners[path]
            readings = [owner] if owner else _splits(path.stem)
            is_stored = any(self._in_folder(path, each) in self._stored for each in readings)
            is_known = unquote(name) in self._applications or name in self._files[path]
            has_profile_word = not profiles.isdisjoint(re.split(r"[-._]", name.lower()))
            is_beside_profiles = above in parents_of_profiles
            # As `live/pay.yml` beside `dev/pay.yml`, or `Prod/pay.yml`.
            odd = not is_known and ((above, below) in of_profiles or name.lower() in profiles)
            # As `eu/prod/shop.yml` or `prod/eu/application.yml`.
            odd |= not is_known and not is_stored and bool(_REGION.fullmatch(name))
            if owner and owner.application == unquote(name):
                # The folder would be an application, as in `shop/live/application.yml` or `prod-eu/application.yml`.
                outer = {unquote(each) for each in above} - plain.difference(self._applications)
                is_nested = not applications.isdisjoint(outer)
                odd |= not is_known and (is_nested or (has_profile_word and is_beside_profiles))
            elif not profiles.isdisjoint(above):
                # The folder would mean nothing, as in `prod/eu/shop.yml`.
                odd |= not is_known and not is_stored
            elif profiles.isdisjoint(below[:-1]):
                # The folder would mean nothing, and all profiles would get the file.
                has_namesake = any(name not in each.parts for each in namesakes[owner or path.stem])
                is_nested = any(each.application in above for each in readings)
                is_suspect = has_namesake or (not is_stored and (is_beside_profiles or is_nested))
                odd |= has_profile_word or (not is_known and is_suspect)
            if odd:
                found[path] = name
        return found

    def _follow_own_names(self) -> None:
        """Decides whom the files `application…` are for if one of them names another application than its folder does.

        In the sources of a program, they are that program's own. They are not if other files are its documents for the
        same profiles, or if they are in a folder named `application`.
        """
        groups: dict[str, dict[PurePosixPath, str]] = {}
        taken: set[Owner] = set()
        for path, owner in self._certain.items():
            if "resources" not in path.parts:
                readings = [owner] if owner else _splits(path.stem)
                taken |= {self._in_folder(path, each) for each in readings}
            if owner and _splits(path.stem)[-1].application == SHARED and SHARED not in path.parts:
                groups.setdefault(owner.application, {})[path] = owner.profile
        for home, group in groups.items():
            names = {name for path in group for name in self._files[path] if "${" not in name}
            owners = {
                name: {self._in_folder(path, Owner(name, each)) for path, each in group.items()}
                for name in (home, *sorted(names))
            }
            free = [name for name in owners if name != home and taken.isdisjoint(owners[name])]
            if home in names or not free:
                continue
            candidates = [home, *free]
            declared = [each for each in candidates if each in self._declared.applications]
            stored = [
                name for name in candidates if not self._stored.keys().isdisjoint(owners[name])
            ]
            left = declared[:1] or stored or (candidates if home == SHARED else [home])
            for path, profile in group.items():
                self._certain[path] = Owner(left[0], profile)
                if len(left) > 1:
                    self._contested[path] = [Owner(each, profile) for each in left]

    def _is_suggested(self, reading: Owner, path: PurePosixPath) -> bool:
        """Returns whether a file's name ends with this reading's profile, or as the names of applications do."""
        if reading.application == unquote(path.stem):
            return path.stem.rpartition("-")[2] in USUAL_ENDINGS
        return reading.profile in self._profiles

    def match(self, path: PurePosixPath, label: str) -> Match:
        """Returns the document that a file maps to."""
        readings = self._readings(path)
        owner = self._in_folder(path, readings[0])
        place = Place(owner.application, owner.profile, label, format_of(path))
        splits = self._contested.get(path, []) if self._certain[path] else _splits(path.stem)
        rivals = (self._in_folder(path, each) for each in splits)
        others = (other for each in rivals if each != owner for other in self._stored.get(each, ()))
        return Match(place, self._doubt(path, readings), tuple(others))

    def _in_folder(self, path: PurePosixPath, owner: Owner) -> Owner:
        """Gives a file without a profile in its name that of the innermost folder that is named after one."""
        folders = [name for name in path.parts[:-1] if name in self._profile_folders]
        named = folders and owner.profile == DEFAULT_PROFILE
        return Owner(owner.application, folders[-1]) if named else owner

    def _readings(self, path: PurePosixPath) -> list[Owner]:
        """Returns the ways to read a file's name that remain after all evidence is used."""
        splits = _splits(path.stem)
        if certain := self._certain[path]:
            return [certain]
        chosen = [each for each in splits if each.application in self._declared.applications]
        of_profile = [each for each in splits[1:] if each.profile in self._declared.profiles]
        own = [each for each in splits if each.application in self._files[path]]
        if decided := chosen or of_profile[::-1] or own:
            return decided[:1]
        if stored := [each for each in splits if self._in_folder(path, each) in self._stored]:
            return stored
        if known := [
            each
            for each in splits
            if each.application in self._applications and each.profile in self._profiles
        ]:
            return known
        possible = [
            each
            for each in splits
            if each.application in self._applications or each.application in self._suggested
        ]
        if len(possible) == 1 and self._is_suggested(possible[0], path):
            return possible
        if len(possible) > 1:
            return possible
        return splits

    def _folder_doubt(self, path: PurePosixPath, reading: Owner) -> str:
        """Returns the doubt about a folder of the file that may be a profile's, if there is one."""
        folder = self._odd_folders.get(path)
        if folder is None or folder in self._profile_folders:
            return ""
        name, folders = shlex.quote(folder), path.parts[:-1]
        start = f"the folder {folder} may be a profile"
        if reading.application == unquote(folder):
            return f"{start}: add --known-profile {name} if it is, or --application {name} if it is an application"
        if reading.profile != DEFAULT_PROFILE:
            return ""
        if outer := [each for each in folders if each in self._profile_folders - {DEFAULT_PROFILE}]:
            both = f"{outer[-1]}-{folder}"
            return (
                f"{start}, and a document has only one: move its files to a folder {both} beside {outer[-1]} and add "
                f"--known-profile {shlex.quote(both)}, or add --application {name} if all of {outer[-1]} is to get them"
            )
        return (
            f"{start}: add --known-profile {name} if it is; if all profiles are to get its files, add "
            f"--application {name} or rename it to default"
        )

    def _profiles_doubt(self, path: PurePosixPath, reading: Owner) -> str:
        """Returns the doubt about a path that names different profiles, as `prod/shop-dev.yml`, if there is one."""
        owner = self._in_folder(path, reading)
        lost = [
            name
            for name in path.parts[:-1]
            if name in self._profile_folders - {DEFAULT_PROFILE}
            and f"-{name}-" not in f"-{owner.profile}-"
        ]
        # Of nested folders, only one with a usual name can have given a stored document its profile.
        may_be_stored = reading.profile != DEFAULT_PROFILE or owner.profile in USUAL_PROFILES
        if not lost or (
            may_be_stored and owner.profile != DEFAULT_PROFILE and owner in self._stored
        ):
            return ""
        doubt = (
            f"the path names the profiles {lost[-1]} and {owner.profile}, but a document has only one: move or rename "
            "the file, and put settings that need both into a part with spring.config.activate.on-profile"
        )
        if self._certain[path] or reading.profile == DEFAULT_PROFILE:
            return doubt
        return f"{doubt}; or add --application {shlex.quote(unquote(path.stem))} if that is the application"

    def _doubt(self, path: PurePosixPath, readings: list[Owner]) -> str:
        application, profile = readings[0]
        if contested := self._contested.get(path):
            ways = (
                f"--application {shlex.quote(each.application)} if "
                + (
                    "all applications share it"
                    if each.application == SHARED
                    else "it is for that one"
                )
                for each in contested
            )
            return f"spring.application.name here or beside it names an application: add {', or '.join(ways)}"
        known = application in self._applications or application in self._files[path]
        if path.parent in self._homes and not known:
            name = shlex.quote(path.stem)
            return f"the files beside it are profiles: add --known-profile {name}, or --application {name}"
        if doubt := self._folder_doubt(path, readings[0]):
            return doubt
        if len(readings) > 1:
            ways = (
                f"--application {shlex.quote(each.application)}"
                + f" (for its profile {each.profile})" * (each.profile != DEFAULT_PROFILE)
                for each in readings
            )
            return f"the name can be read in several ways: add {', or '.join(ways)}"
        if application in self._profile_folders and path.stem == application and not known:
            return (
                f"this may be the profile {application}: move the file into a folder with its application's name, "
                f"or add --application {shlex.quote(application)} if that is the application"
            )
        if (
            path.stem.endswith(f"-{DEFAULT_PROFILE}")
            and profile == DEFAULT_PROFILE
            and application != unquote(path.stem)
        ):
            plain = path.stem.removesuffix(f"-{DEFAULT_PROFILE}") + path.suffix
            return (
                f"Spring reads it only while no profile is active, but here all profiles would get it: rename it to "
                f"{plain} if they should, or else move its settings into a part with "
                "spring.config.activate.on-profile: default"
            )
        return self._profiles_doubt(path, readings[0])


def _splits(stem: str) -> list[Owner]:
    """Returns all ways to split a file name into application and profile, with the longest application first."""
    hyphens = [index for index in range(len(stem) - 2, 0, -1) if stem[index] == "-"]
    parts = [(stem, DEFAULT_PROFILE), *((stem[:index], stem[index + 1 :]) for index in hyphens)]
    return [Owner(unquote(application), unquote(profile)) for application, profile in parts]


def _certain_owner(
    path: PurePosixPath,
    profiles: Collection[str] = USUAL_PROFILES,
    applications: Collection[str] = (),
) -> Owner | None:
    """Returns a file's application and profile if its path leaves no doubt about them, and otherwise None.

    There is no doubt if the file is named `application…`, or if it is in an application's folder and is named after
    that application or one of `profiles`. `applications` are those that the user has declared.
    """
    folders = [
        unquote(name)
        for name in path.parts[:-1]
        if name in applications or (name not in profiles and name not in NEUTRAL_FOLDERS)
    ]
    home = folders[-1] if folders else SHARED
    found = None
    # Of the splits, the later have the shorter applications. A declared one counts if it is longer than the folder's.
    for application, profile in _splits(path.stem)[::-1]:
        if found is None and application in (SHARED, home):
            found = Owner(home, profile)
        elif found is not None and application in applications:
            found = Owner(application, profile)
    return found or (Owner(home, path.stem) if folders and path.stem in profiles else None)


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
            or any(each[path].place != place or each[path].doubt for each in readings)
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
    if application.lower() in USUAL_PROFILES or application in NEUTRAL_FOLDERS:
        application = f"%{ord(application[0]):02X}{application[1:]}"
    return PurePosixPath(application, f"{SHARED}{end}.{place.format}")


def _encode(name: str) -> str:
    """Escapes a name for use in a path, so that it can neither hide the file nor lead to another folder."""
    return _UNSAFE.sub(lambda found: f"%{ord(found[0]):02X}", name)
