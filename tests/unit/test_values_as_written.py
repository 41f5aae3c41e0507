"""An awkward scalar is refused, or arrives as it was written, in every format and at every reader.

Set `SEED` to generate other scalars.
"""

import dataclasses
import datetime
import json
import math
import os
import random
import re

import msgspec
import pydantic
import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordctl.options import Options
from coordinator.features.configuration import jobs, spring_answers
from coordinator.features.configuration.preview import preview
from coordinator_client import KeyValue, RangeResult
from coordinator_common.configuration import review
from coordinator_common.configuration.documents import FORMATS, read_properties
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.placeholders import for_json, text_of
from coordinator_common.configuration.sources import Request, find_sources
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.configuration.typed import bind
from tests.unit.cli.conftest import CannedClient

SEED = int(os.environ.get("SEED") or 1)
DRAWN = 150
BATCH = 60
"""How many scalars share a document. The preview lists only a limited number of changes."""

KNOWN = """
0100 0644 007 0080 00 -0 -010 0_10 22:30 09:30 1:30:00 07:32:00 -1:30 1:30.5 1.10 1.0 1. .5 010.5 -0.0 12e3 1E+2
0.0001 1_000 1_0.50 +1 0x1F 0o17 0b11 12345678901234567890 0.10000000000000000001 1e999 .inf -.INF .NaN inf
nan false False FALSE true True no No NO yes on Off y n 2026-01-02 2026-01-02T03:04:05Z
2026-01-02t03:04:05.50+01:00 1.2.3
""".split()  # noqa: SIM905
PIECES = ("0", "0", "00", "1", "7", "8", "10", "30", "59", "60", ".", ".", ":", ":", "_", "e", "0x")
TRUTH = dict.fromkeys(("true", "yes", "on"), True) | dict.fromkeys(("false", "no", "off"), False)
REQUEST = Request(("a",))


def scalars(format):
    """Returns texts, each with its spelling in a document: bare, and in quotes if the format has them."""
    rng = random.Random(f"{SEED} {format}")
    drawn = (
        rng.choice(("", "", "", "-", "+")) + "".join(rng.choices(PIECES, k=rng.randint(1, 5)))
        for _ in range(DRAWN)
    )
    texts = list(dict.fromkeys((*KNOWN, *drawn)))
    quoted = [] if format in ("", "properties") else rng.sample(texts, 20)
    return [(text, text) for text in texts] + [(text, f'"{text}"') for text in quoted]


def stored(format, spellings):
    """Returns the keys that hold the values `v0`, `v1`…, and the placeholders `p0`, `p1`… for them."""
    quote = "" if format in ("", "properties") else '"'
    values = {f"v{n}": each for n, each in enumerate(spellings)}
    values |= {f"p{n}": f"{quote}<${{v{n}}}>{quote}" for n in range(len(spellings))}
    if not format:
        return {
            f"/config/a/default/{name}".encode(): each.encode() for name, each in values.items()
        }
    if format == "json":
        text = "{" + ",".join(f'"{name}": {each}' for name, each in values.items()) + "}"
    else:
        equals = ": " if format in ("yaml", "yml") else "="
        text = "".join(f"{name}{equals}{each}\n" for name, each in values.items())
    return {f"/config/a/default.{format}".encode(): text.encode()}


def is_refused(entries):
    try:
        for key in entries:
            review.check_write(key, {}, entries)
    except InvalidDocument:
        return True
    return False


def is_readable(format, entries):
    try:
        return not format or bool(read_properties(format, *entries.values()))
    except InvalidDocument:
        return False


def means(text, value):
    """Returns whether a value is what a person would take a text for."""
    if isinstance(value, bool):
        return TRUTH.get(text.lower()) is value
    if isinstance(value, str):
        kind = datetime.datetime if "-" in text[:5] else datetime.time
        return value == text or kind.fromisoformat(text.upper()) == kind.fromisoformat(value)
    digits = re.sub(r"_|\.(?=inf|nan)", "", text.lower())
    if ":" in digits:
        return False
    if isinstance(value, int):
        return value == int(digits, 0 if re.search("[xob]", digits) else 10)
    return value == float(digits) or (math.isnan(value) and digits.endswith("nan"))


def same(one, other):
    """Compares the types too, because Python holds 1, 1.0 and True to be equal."""
    assert {name: repr(each) for name, each in one.items()} == {
        name: repr(each) for name, each in other.items()
    }


def text_fields(merged, names):
    """Yields what settings classes of all libraries get, if all their fields are texts."""
    for into in (
        dataclasses.make_dataclass("Settings", [(name, str) for name in names]),
        msgspec.defstruct("Settings", [(name, str) for name in names]),
        pydantic.create_model("Settings", **dict.fromkeys(names, (str, ...))),
    ):
        found = bind(merged, into).settings
        yield {name: getattr(found, name) for name in names}


def shown(entries, monkeypatch):
    """Returns the settings that `coordctl config show` prints."""
    client = CannedClient()
    kvs = tuple(KeyValue(key, value, 2, 3, 1) for key, value in entries.items())
    client.answers["range"] = RangeResult(kvs, len(kvs), False, 9)
    monkeypatch.setattr(Options, "connect", lambda *_, **__: client)
    done = CliRunner(catch_exceptions=False).invoke(root, ["-o", "json", "config", "show", "a"])
    return json.loads(done.stdout)["settings"]


def previewed(entries):
    """Returns the changes that the dashboard shows, if the keys are written one by one, up to the first few."""
    changes, before = {}, []
    for key, value in list(entries.items())[:10]:
        found = preview(key.decode().split("/")[2], {key: value}, before)
        (outcome,) = json.loads(msgspec.json.encode(found))["outcomes"]
        assert not outcome["more"]
        changes |= {each["name"]: each for each in outcome["changes"]}
        before.append((key, value))
    return changes


def check_readers(entries, texts, monkeypatch):
    """Checks all readers, and returns what a program without a type gets."""
    pairs = list(entries.items())
    written = {f"v{n}": text for n, text in enumerate(texts)}
    filled = {f"p{n}": f"<{text}>" for n, text in enumerate(texts)}
    merged = Merged(find_sources(pairs, REQUEST))
    for found in text_fields(merged, [*written, *filled]):
        assert found == written | filled

    untyped = bind(merged, dict).settings
    assert {name: untyped[name] for name in filled} == filled
    in_json = {name: for_json(value) for name, value in untyped.items()}
    _, properties, settings = jobs.merged(pairs, REQUEST, True)
    same(json.loads(settings), in_json)
    same({name: each["value"] for name, each in json.loads(properties).items()}, in_json)
    same(shown(entries, monkeypatch), in_json)

    changes = previewed(entries)
    assert len(entries) > 1 or changes.keys() == in_json.keys()
    for name, change in changes.items():
        assert repr(change["after"]) == repr(in_json[name])
        assert change.get("after_text", text_of(change["after"])) == (written | filled)[name]

    # Spring knows no spellings, so its placeholders get the values as Java prints them.
    asked = spring_answers.Asked("a", "default")
    in_java = {f"p{n}": f"<{text_of(untyped[f'v{n}'])}>" for n in range(len(texts))}
    same(json.loads(spring_answers.merged(pairs, asked, "json", True)), in_json | in_java)
    sources = json.loads(spring_answers.environment(pairs, asked, 1, False))["propertySources"]
    unfilled = {f"p{n}": f"<${{v{n}}}>" for n in range(len(texts))}
    same({k: v for each in sources for k, v in each["source"].items()}, in_json | unfilled)
    return untyped


@pytest.mark.parametrize("format", [*FORMATS, ""], ids=lambda each: each or "single values")
def test_a_scalar_is_refused_or_arrives_as_written(format, monkeypatch):
    # A plain put stores a refused document all the same, so the readers get those too.
    cases = [
        (text, spelling, is_refused(entries))
        for text, spelling in scalars(format)
        if is_readable(format, entries := stored(format, [spelling]))
    ]
    assert not any(refused for text, spelling, refused in cases if text != spelling)
    assert sum(not refused for _, _, refused in cases) > 30
    for start in range(0, len(cases), BATCH):
        texts, spellings, refusals = zip(*cases[start : start + BATCH], strict=True)
        untyped = check_readers(stored(format, spellings), texts, monkeypatch)
        for number, (text, refused) in enumerate(zip(texts, refusals, strict=True)):
            assert refused != means(text, untyped[f"v{number}"]), text
