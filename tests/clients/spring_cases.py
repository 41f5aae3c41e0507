"""Generates types, documents and profiles from a seed, as input for both a Spring program and a Python program.

The cases avoid the differences that the manual lists. test_spring_binding.py tests each of those differences.
"""

import dataclasses
import enum
import json
import random
from datetime import timedelta
from typing import Any

import msgspec
import pydantic
import yaml


class Mode(enum.Enum):
    READ_ONLY = "READ_ONLY"
    FAST = "FAST"


@dataclasses.dataclass(frozen=True)
class Scalar:
    java: str
    python: Any
    samples: tuple


@dataclasses.dataclass(frozen=True)
class ListOf:
    item: Any


@dataclasses.dataclass(frozen=True)
class MapOf:
    item: Any


@dataclasses.dataclass(frozen=True)
class Record:
    name: str
    fields: dict


TEXT = Scalar("String", str, ("a", "b c", 123456, -7, True, 1.5, "007", "no", "x:y", "Zoë", "a=b"))
INTEGER = Scalar("Long", int, (0, 80, -5, "8080", "+3", "010", "0x1F", 10**12))
BOOLEAN = Scalar("Boolean", bool, (True, False, "yes", "No", "on", "OFF", "1", "0", "TRUE"))
FLOAT = Scalar("Double", float, (0.5, 2, -1.25, "1e3", ".5", "3"))
DURATION = Scalar("Duration", timedelta, ("30s", "250ms", "5m", "2h", "1d", "PT1M30S", "-1s", "9S"))
MODE = Scalar("Mode", Mode, ("READ_ONLY", "read-only", "readOnly", "fast", "Fast"))
SCALARS = (TEXT, TEXT, INTEGER, BOOLEAN, FLOAT, DURATION, MODE)

FIELDS = (
    "port",
    "max_size",
    "tls",
    "hosts",
    "read_timeout",
    "pool",
    "db_user_name",
    "level",
    "ip4",
)
KEYS = ("main", "web-1", "Upper", "example.com", "org", "org.web", "10.0.0.1", 404, 0, 1)
PROFILES = ("prod", "eu", "db", "beta")
CONDITIONS = ("prod", "!prod", "eu | db", "prod & !eu", "(prod | eu) & !beta", "db,beta", "default")
SHARED_VALUES = ("base_url", "retry_count")


class Types:
    """Generates record types and their Java source."""

    def __init__(self):
        self.records = []

    def record(self, fields):
        self.records.append(Record(f"R{len(self.records)}", fields))
        return self.records[-1]

    def draw(self, rng, depth=0):
        # A record gets at least two fields, because Spring would accept a string in place of a record with one field.
        names = rng.sample(FIELDS, rng.randint(2, 3 if depth else 6))
        return self.record({name: self._kind(rng, depth + 1) for name in names})

    def _kind(self, rng, depth, containers=(ListOf, MapOf, Record)):
        if depth > 3 or rng.random() < 0.3 + 0.1 * depth:
            return rng.choice(SCALARS)
        container = rng.choice(containers)
        if container is Record:
            return self.draw(rng, depth)
        return container(self._kind(rng, depth + 1))

    def java(self):
        lines = ["import java.time.Duration;", "import java.util.*;", "public class Types {"]
        for each in self.records:
            fields = (f"{_java(kind)} {_camel(name)}" for name, kind in each.fields.items())
            lines.append(f"public record {each.name}({', '.join(fields)}) {{}}")
        return "\n".join((*lines, "public enum Mode { READ_ONLY, FAST }", "}"))


def _java(kind):
    if isinstance(kind, ListOf):
        return f"List<{_java(kind.item)}>"
    if isinstance(kind, MapOf):
        return f"Map<String, {_java(kind.item)}>"
    return kind.name if isinstance(kind, Record) else kind.java


def _camel(name):
    first, *others = name.split("_")
    return first + "".join(word.title() for word in others)


def python_type(kind, library):
    """Returns the type for a Python program. As in Java, a field without a value is None."""
    if isinstance(kind, Scalar):
        return kind.python if kind.python in (str, Any) else kind.python | None
    if isinstance(kind, ListOf):
        return list[python_type(kind.item, library)]
    if isinstance(kind, MapOf):
        return dict[str, python_type(kind.item, library)]
    fields = [(name, python_type(each, library), None) for name, each in kind.fields.items()]
    if library == "pydantic":
        return pydantic.create_model(kind.name, **{name: (hint, None) for name, hint, _ in fields})
    return (msgspec.defstruct if library == "msgspec" else dataclasses.make_dataclass)(
        kind.name, fields
    )


def plain(value, kind):
    """Returns settings as Reference.java writes them."""
    if value is None:
        return None
    if isinstance(kind, Record):
        found = {
            _camel(name): plain(getattr(value, name), each) for name, each in kind.fields.items()
        }
        # Java has no record for a section in which all values are empty.
        return found if any(each is not None for each in found.values()) else None
    if isinstance(kind, MapOf):
        return {key: plain(each, kind.item) for key, each in value.items()}
    if isinstance(kind, ListOf):
        return [plain(each, kind.item) for each in value]
    if isinstance(value, timedelta):
        return value // timedelta(milliseconds=1)
    return value.name if isinstance(value, Mode) else value


@dataclasses.dataclass
class Case:
    kind: Record
    documents: dict
    """The documents, keyed by application, profile and format."""
    profiles: tuple = ()
    platform: str = "none"


def draw_case(rng, kind):
    """Returns documents for a type, and a program that reads them."""
    documents = {}
    places = [(app, profile) for app in ("application", "orders") for profile in PROFILES]
    general = [("application", "default"), ("orders", "default")]
    # Spring refuses a section that is empty in all documents. So either no section is empty, or one part of a document
    # fills all sections.
    empty_sections = fills_all = rng.random() < 0.5
    for application, profile in rng.sample(general, rng.randint(1, 2)) + rng.sample(places, 3):
        for format in rng.choice(
            (["yaml"], ["yaml"], ["properties"], ["json"], ["properties", "yml"])
        ):
            parts = []
            for number in range(1 if format == "json" else rng.choice((1, 1, 2, 3))):
                values = _Values(rng, fills_all, empty_sections).of(kind)
                parts.append(values | _other_properties(rng, profile, number))
                fills_all = False
            documents[application, profile, format] = _write(rng, format, parts)
    profiles = tuple(rng.sample(PROFILES, rng.choice((0, 1, 1, 2, 3))))
    return Case(kind, documents, profiles, rng.choice(("none", "none", "kubernetes")))


def _spell(rng, name):
    return rng.choice((name, name.replace("_", "-"), _camel(name)))


def _other_properties(rng, profile, number):
    """Returns random properties that supply placeholders, set conditions, or activate profiles."""
    part = {}
    for name in SHARED_VALUES:
        if rng.random() < 0.3:
            part[_spell(rng, name)] = rng.randint(1, 99)

    def some_profiles():
        names = rng.sample(PROFILES, rng.randint(1, 2))
        return rng.choice((names, ",".join(names), ", ".join(names)))

    if number and rng.random() < 0.7:
        if rng.random() < 0.8:
            condition = rng.choice((*CONDITIONS, ["eu", "beta"]))
            part[f"spring.config.activate.{_spell(rng, 'on_profile')}"] = condition
        if rng.random() < 0.3:
            platform = rng.choice(("kubernetes", "KUBERNETES", "cloud-foundry", "none"))
            part[f"spring.config.activate.{_spell(rng, 'on_cloud_platform')}"] = platform
    elif profile == "default":
        for name in ("include", "active", "default", "group.prod", "group.eu", "group.db"):
            if rng.random() < 0.08:
                part[f"spring.profiles.{name}"] = some_profiles()
    elif rng.random() < 0.005:
        part["spring.profiles.include"] = some_profiles()
    return part


@dataclasses.dataclass
class _Values:
    """Draws the random values for one part of a document."""

    rng: random.Random
    all_fields: bool
    empty_sections: bool

    def of(self, kind, element=False):
        """Draws a value of a type. `element` means that it is in a list or mapping, where no value may be empty."""
        rng = self.rng
        if isinstance(kind, Record):
            names = [name for name in kind.fields if self.all_fields or rng.random() < 0.5]
            return {
                _spell(rng, name): self._field(kind.fields[name], element)
                for name in names or [*kind.fields][:1]
            }
        if isinstance(kind, MapOf):
            keys = rng.sample(KEYS, rng.randint(1, 3))
            return {self._key(key, kind.item): self.of(kind.item, True) for key in keys}
        if isinstance(kind, Scalar):
            return self._scalar(kind)
        count = rng.randint(1, 3)
        if isinstance(kind.item, Scalar) and rng.random() < 0.3:
            texts = [_text(rng.choice(kind.item.samples)) for _ in range(count)]
            return rng.choice((",", ", ")).join(texts)
        return [self.of(kind.item, True) for _ in range(count)]

    def _key(self, key, kind):
        # Spring needs brackets to see where a key ends, unless a text, number, boolean or enum follows.
        needed = not isinstance(kind, Scalar) or kind is DURATION
        return f"[{key}]" if "." in str(key) and (needed or self.rng.random() < 0.3) else key

    def _field(self, kind, element):
        allowed = self.empty_sections or not isinstance(kind, Record | MapOf)
        if element or self.all_fields or not allowed or self.rng.random() > 0.12:
            return self.of(kind, element)
        return self.rng.choice((None, "", []) if isinstance(kind, ListOf) else (None, ""))

    def _scalar(self, kind):
        luck, value = self.rng.random(), self.rng.choice(kind.samples)
        if luck < 0.05:
            return f"${{not-set:{_text(value)}}}"
        if luck < 0.15 and kind in (TEXT, INTEGER, FLOAT):
            name = self.rng.choice(SHARED_VALUES).replace("_", "-")
            return self.rng.choice((f"${{{name}:1}}", f"1${{not-set:${{{name}:2}}}}"))
        if luck < 0.17 and kind is TEXT:
            return "${not-set}"
        return "wrong" if luck > 0.997 else value


def _text(value):
    if value is None or value == []:
        return ""
    return str(value).lower() if isinstance(value, bool) else str(value)


def _write(rng, format, parts):
    if format == "properties":
        lines = ("".join(_lines(rng, "", part)) for part in parts)
        # Escape the non-ASCII letter, because Spring reads properties files as Latin-1.
        return "#---\n".join(lines).replace("ë", "\\u00eb")
    parts = [_with_dots(rng, part) for part in parts]
    if format == "json":
        return json.dumps(parts[0])
    return yaml.safe_dump_all(parts, sort_keys=False, default_flow_style=rng.choice((False, None)))


def _below(name, key):
    return f"{name}{key}" if not name or str(key).startswith("[") else f"{name}.{key}"


def _lines(rng, name, value):
    if isinstance(value, dict):
        for key, each in value.items():
            # Key 0 never gets brackets, because a node does not know the type and would take `[0]` for the start of a
            # list.
            key = f"[{key}]" if key in (1, 404) and rng.random() < 0.5 else key
            yield from _lines(rng, _below(name, key), each)
    elif isinstance(value, list) and value:
        for index, each in enumerate(value):
            yield from _lines(rng, f"{name}[{index}]", each)
    else:
        yield f"{name}{rng.choice(('=', ' = ', ': '))}{_text(value)}\n"


def _with_dots(rng, value):
    """Returns `value` with some nested keys flattened into dotted names."""
    if isinstance(value, list):
        # The round trip through JSON turns keys into strings, because Spring Boot fails on a numeric key within a list.
        return [_with_dots(rng, each) for each in json.loads(json.dumps(value))]
    if not isinstance(value, dict):
        return value
    found = {}
    for key, each in value.items():
        each = _with_dots(rng, each)
        if isinstance(each, dict) and rng.random() < 0.2 and key not in KEYS:
            found |= {_below(key, below): inner for below, inner in each.items()}
        else:
            found[key] = each
    return found
