"""An edit of one property changes nothing else in a document, in any format."""

import difflib
import io
import random
import re

import pytest
from dotenv import dotenv_values

from coordinator_common.configuration.documents import TEXT_FORMATS, read_properties
from coordinator_common.configuration.editing.documents import edited
from coordinator_common.configuration.editing.edits import CannotEdit, Edit
from coordinator_common.configuration.editing.literals import typed
from coordinator_common.configuration.editing.profiles import ProfileEditor
from coordinator_common.configuration.keys import Place
from coordinator_common.configuration.names import canonical
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.configuration.values import Written

BLOCKS = {
    "yaml": [
        "name: 'Zoë 😀'   # trailing\n",
        'pool:\n    max-size: 10\n\n    # kept within\n    idle:   "a"\n',
        "hosts:\n- a\n# kept - between\n- b\n",
        "users:\n  - id: 1\n    role: x\n  - id: 2\n",
        "flow: {a: 1, b: [x, y]}\n",
        "server.port: 80\n",
        "empty:\n",
        "wide: [\n  1,\n  2\n]\n",
    ],
    "json": [
        '  "name" : "Zoë 😀"',
        '  "pool": {\n    "max-size": 1.50,\n\n    "idle": null\n  }',
        '  "hosts": ["a",  "b"]',
        '  "users": [\n    {"id": 1},\n    {"id": 2}\n  ]',
        '  "server.port": 80',
    ],
    "toml": [
        "[pool]  # trailing\nmax-size   = 1_0 # trailing\n\n# kept within\nidle = 'a'\n",
        '[net]\nhosts = ["a", "b"]\nflow = {a = 1, b = 2}\nserver.port = 80\n',
        "[[users]]\nid = 1\n\n[[users]]\nid = 2\n",
        '[a.b]\nname = "Zoë 😀"\nwide = [\n  1,\n  2,\n]\n',
    ],
    "properties": [
        "name = Zoë\n",
        "pool.max-size:10\n",
        "  pool.idle a\n",
        "empty\n",
        "a\\ b=\\u00e9\n",
    ],
    "env": [
        "export NAME='Zoë' # trailing\n",
        "MAX_SIZE = 10\n",
        'IDLE="a b"\n',
        "EMPTY=\n",
        "PORT=80 # trailing\n",
    ],
}
TEXTS = [
    *("", " ", "007", "no", "1.10", "null", "~", "a=b", "a: b", "a #b", "#a", "'", '"a"', "\\", "a\\n", "x\ny\n"),
    *("\r", "\t", "${A:1}", "[a]", "a,b", "{", "*a", "- a", "---", "é😀", "\x1b", "\x85", "\u2028", " a ", "=", "?"),
]  # fmt: skip


def document(format: str, chance: random.Random) -> str:
    blocks = chance.sample(BLOCKS[format], chance.randint(1, len(BLOCKS[format])))
    if format == "json":
        return "{\n" + ",\n".join(blocks) + "\n}\n"
    return "".join(
        chance.choice(["", "\n", "# kept: a=1\n", "\n# kept\n\n"]) + each for each in blocks
    )


def read(format: str, content: bytes) -> dict[str, str]:
    parts = read_properties(format, content)
    return {canonical(name): repr(value) for part in parts for name, value in part.items()}


def reads_a_final_backslash() -> bool:
    """Older versions of python-dotenv take it for an escape of the closing quote, so such an edit must be refused."""
    return dotenv_values(stream=io.StringIO('A="\\\\"\nB="b"\n')).get("A") == "\\"


def check_one_edit(format: str, chance: random.Random) -> None:
    text = document(format, chance).replace("\n", chance.choice(["\n", "\r\n"]))
    encoding = chance.choice(["utf-8", "utf-8-sig", "utf-16"])
    content = text.encode(encoding)
    name = str(chance.choice(list(read_properties(format, content)[0])))
    action = chance.choice(["change", "add", "add below", "remove"])
    if action == "add below":
        if name.endswith("]") or read_properties(format, content)[0][name] is None:
            return
        if format == "toml" and "-" in name:
            return
        name += ".fresh"
    if action == "add":
        name = re.sub(r"[^.]*$", chance.choice(["fresh", "fresh.deep"]), name, count=1)
    value = chance.choice(TEXTS if format in TEXT_FORMATS else [*TEXTS, 8080, True, 0.5])
    edit = Edit(name.replace("max-size", "maxSize"), value, removes=action == "remove")
    try:
        result = edited(format, content, edit)
    except CannotEdit as error:
        if format == "env" and str(value).endswith("\\") and not reads_a_final_backslash():
            return
        pytest.fail(f"{edit} in {text!r}: {error}")
    case = edit, text, result.decode(encoding)

    before, after = read(format, content), read(format, result)
    own = canonical(name)
    if action == "remove" and name.endswith("]"):
        # The later elements move up.
        assert sorted(v for v in after.values() if v != "[]") == sorted(
            v for k, v in before.items() if k != own
        ), case
    else:
        after = {k: v for k, v in after.items() if not (own.startswith(f"{k}.") and v == "{}")}
        wanted = {k: v for k, v in before.items() if k != own}
        assert after == wanted | ({} if edit.removes else {own: repr(value)}), case

    old, new = text.splitlines(True), re.findall(r".*\n|.+", result.decode(encoding))
    assert [each for each in old if "# kept" in each] == [
        each for each in new if "# kept" in each
    ], case
    steps = difflib.SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
    touched = [line for kind, a, b, _, _ in steps if kind != "equal" for line in old[a:b]]
    # Besides the property's own line, only a comma or the brackets of an emptied section may change.
    others = [
        line
        for line in touched
        if not any(re.sub(r",| \{\}| \[\]", "", each) == line.replace(",", "") for each in new)
    ]
    assert len(others) <= 1 and all(line.strip() for line in others), case
    if action == "change":
        assert len(old) == len(new) and text.count("# trailing") == "".join(new).count(
            "# trailing"
        ), case


@pytest.mark.parametrize("format", BLOCKS)
def test_an_edit_changes_nothing_else(format: str) -> None:
    for seed in range(200):
        check_one_edit(format, random.Random(seed))


@pytest.mark.parametrize(
    ("format", "before", "edit", "after"),
    [
        ("yaml", "", Edit("a.b", 1), "a:\n  b: 1\n"),
        ("yaml", "# c", Edit("on", "no"), '# c\n"on": "no"\n'),
        ("yaml", "a: | # c\n  x\n\nb: 1", Edit("a", "y"), "a: y # c\n\nb: 1"),
        ("yaml", "a:\n  - x\nb: 1", Edit("a[1]", "y"), "a:\n  - x\n  - y\nb: 1"),
        ("yaml", "a:\n- x\n- y\n", Edit("a", ["z"]), "a: [z]\n"),
        ("yaml", "a:\n  # c\n  b: 1\nc: 1\n", Edit("a", removes=True), "  # c\nc: 1\n"),
        ("yaml", "a.b: 1\n", Edit("a.c", 2), "a.b: 1\na.c: 2\n"),
        ("yaml", "a: &x 1\nb: *x\nc: 1", Edit("c", 2), "a: &x 1\nb: *x\nc: 2"),
        ("yaml", "a: 1\n---\nb: 1\n", Edit("b", 2), "a: 1\n---\nb: 2\n"),
        ("yaml", "a: 1\r\nb: 1\nc: 1\r", Edit("b", 2), "a: 1\r\nb: 2\nc: 1\r"),
        ("yaml", "l:\n  a.b: 1\nm: 1", Edit("l.a.b.c", 2), "l:\n  a.b: 1\n  a.b.c: 2\nm: 1"),
        ("yaml", "l.a: 1\n", Edit("l.a.b", 2), "l.a: 1\nl.a.b: 2\n"),
        (
            "yaml",
            "b: &b {x: 1}\nc:\n  <<: *b",
            Edit("c.x", 2),
            "b: &b {x: 1}\nc:\n  <<: *b\n  x: 2",
        ),
        ("json", '{"l": {"a.b": 1}}', Edit("l.a.b.c", 2), '{"l": {"a.b": 1, "a.b.c": 2}}'),
        ("toml", '[l]\n"a.b" = 1\n', Edit("l.a.b.c", 2), '[l]\n"a.b" = 1\n"a.b.c" = 2\n'),
        ("toml", '[l]\n"a.b.c" = 1\n', Edit("l.a.b", 2), '[l]\n"a.b.c" = 1\n"a.b" = 2\n'),
        ("json", "", Edit("a[0]", 1), '{"a": [1]}\n'),
        ("json", '{"a": 1}', Edit("a", Written(1.1, "1.10")), '{"a": 1.10}'),
        ("toml", "[a]\nx = 1\n\n# b\n[b]\n", Edit("a.y", 2), "[a]\nx = 1\ny = 2\n\n# b\n[b]\n"),
        ("toml", "x = 1\n# b\n[b]\n", Edit("y", 2), "x = 1\ny = 2\n# b\n[b]\n"),
        ("toml", "d = 2020-01-01", Edit("d", "2021-02-03"), "d = 2021-02-03"),
        ("toml", "", Edit("a.b", 1), "a.b = 1\n"),
        ("toml", "a = 1", Edit("b", [1, "x"]), 'a = 1\nb = [1, "x"]\n'),
        ("toml", '"a.com" = 1\n', Edit("[a.com]", 2), '"a.com" = 2\n'),
        ("properties", "a=x\\\n  y\nb=1", Edit("a", "http://h"), "a=http://h\nb=1"),
        ("properties", "a[0]=x\na[1]=y\nb=1", Edit("a", removes=True), "b=1"),
        ("env", 'A="x\ny"\nB=1', Edit("a", "${C:-1}"), 'A="${C:-1}"\nB=1'),
        ("env", "A= # c\n", Edit("a", "1"), "A=1 # c\n"),
    ],
)
def test_examples(format: str, before: str, edit: Edit, after: str) -> None:
    assert edited(format, before.encode(), edit).decode() == after


def test_latin_1_is_not_edited() -> None:
    with pytest.raises(InvalidDocument, match="line 1: the text is not UTF-8"):
        edited("properties", b"a=\xe9\nb=1\n", Edit("b", "€"))


@pytest.mark.parametrize(
    ("format", "text", "name", "reason"),
    [
        ("yaml", "a: &x {b: 1}\nc: *x", "a.b", "anchor"),
        ("yaml", "a: &x {b: 1}\nc: *x", "c.b", "anchor"),
        ("yaml", "a: 1\n---\na: 2", "a", "several parts"),
        ("yaml", "a-b: 1\naB: 2", "a_b", "more than once"),
        ("yaml", "a:\n- x # c\n- y", "a", "comments"),
        ("yaml", "a: [x]", "a[2]", "positions"),
        ("json", '{"a": 1}', "a[0]", "already has a value"),
        ("json", '{"a": ""}', "a.b", "already has a value"),
        ("yaml", "a: [x]", "a[0].b", "already has a value"),
        ("toml", "a-b = 1", "a-b.c", "already has a value"),
        ("toml", "a = 1", "a[0]", "already has a value"),
        ("toml", "a = [1]", "a[0].b", "already has a value"),
        ("toml", "a = [\n 1, # c\n]", "a", "comments"),
        ("properties", "a=1\na=2", "a", "more than once"),
        ("properties", "a[]=x,y", "a[0]", "one line"),
        ("properties", "a[0]=x", "a[2]", "positions"),
        ("env", "A=1\nA=2", "A", "more than once"),
    ],
)
def test_what_cannot_be_kept_is_refused(format: str, text: str, name: str, reason: str) -> None:
    with pytest.raises(CannotEdit, match=reason):
        edited(format, text.encode(), Edit(name, "v"))


def editor_after(
    format: str, text: str, assignment: str, profile: str = "default"
) -> ProfileEditor:
    key = Place("shop", "default", "main", format).key.encode()
    editor = ProfileEditor(Place("shop", profile, "main"), {key: text.encode()})
    editor.apply(Edit(*assignment.split("=")), as_typed=True)
    return editor


@pytest.mark.parametrize("profile", ["default", "prod"])
@pytest.mark.parametrize(
    ("format", "text", "name"),
    [
        ("yaml", "level:\n  org.hibernate.SQL: DEBUG\n", "level.org.hibernate"),
        ("json", '{"org.hibernate.SQL": "DEBUG"}', "org.hibernate"),
        ("properties", "db.host=h\ndb.port=1\n", "db"),
        ("toml", '"org.hibernate.SQL" = "DEBUG"\n', "org.hibernate"),
    ],
)
def test_longer_names_are_no_old_value(format: str, text: str, name: str, profile: str) -> None:
    (change,) = editor_after(format, text, f"{name}=x", profile).changes
    assert (change.old, change.inherited, change.new) == ((), (), ("x",))


@pytest.mark.parametrize("old", ["org", "org.hibernate", "org.hibernate.SQL"])
def test_a_quoted_key_of_toml_may_have_capitals(old: str) -> None:
    editor = editor_after("toml", f'[level]\n"{old}" = "a"\n', "level.org.hibernate.SQL=b")
    (content,) = editor.entries.values()
    assert read("toml", content) == {f"level.{old}": "'a'"} | {"level.org.hibernate.SQL": "'b'"}


@pytest.mark.parametrize(("format", "line"), [("yaml", "{}: 1"), ("properties", "{}=1")])
def test_a_name_below_a_value_brings_a_warning_except_for_loggers(format: str, line: str) -> None:
    (warning,) = editor_after(format, line.format("a"), "a.b=2").warnings()
    assert warning.startswith("a has a value too")
    logger = "logging.level.org"
    assert not list(editor_after(format, line.format(logger), f"{logger}.web=2").warnings())


def test_a_change_has_its_numbers_as_written() -> None:
    (own,) = editor_after("yaml", "v: 1.90", "v=1.10").changes
    (other,) = editor_after("yaml", "v: 1.90", "v=1.10", "prod").changes
    assert own.old == other.inherited == (Written(1.9, "1.90"),)
    assert own.new == other.new == (Written(1.1, "1.10"),)


def test_the_type_of_a_typed_value() -> None:
    for text in ("007", "no", "1.10", "", "null", "1e3", "12345678901234567890", "-0"):
        assert typed(text, None) == text
    assert typed("8080", None) == typed("8080", "many") == Written(8080, "8080")
    assert typed("true", None) is True and typed("no", True) is False
    assert typed("False", None) is False and typed("TRUE", "text") is True
    assert typed("1.10", 2) == Written(1.1, "1.10")
    assert typed("1.6", "1.5") == "1.6"
    with pytest.raises(CannotEdit, match="plain decimal"):
        typed("010", 5)


ON = "spring.config.activate.on-profile"


def editor_of(profile: str, files: dict[str, str]) -> ProfileEditor:
    entries = {f"/config/shop/{name}".encode(): text.encode() for name, text in files.items()}
    return ProfileEditor(Place("shop", profile, "main"), entries)


@pytest.mark.parametrize("name", ["a", "b"])
@pytest.mark.parametrize("profile", ["default", "eu"])
def test_a_value_for_a_whole_profile_stays_out_of_a_conditional_part(
    profile: str, name: str
) -> None:
    editor = editor_of(profile, {f"{profile}.yml": f"{ON}: '!prod'\na: 1\n"})
    with pytest.raises(CannotEdit, match="condition"):
        editor.apply(Edit(name, "5"), as_typed=True)
    editor.apply(Edit(ON, "!live"), as_typed=True)


def test_a_condition_that_repeats_the_profile_is_no_obstacle() -> None:
    editor_of("prod", {"prod.yml": f"{ON}: prod\n"}).apply(Edit("a", "5"), as_typed=True)


def test_a_value_in_a_part_for_the_profile_does_not_count_as_unset() -> None:
    files = {"default.yml": f"db: base\n---\n{ON}: prod\ndb: P\n---\n{ON}: '!dev'\na: 1\n"}
    with pytest.raises(CannotEdit, match="part 2"):
        editor_of("prod", files).apply(Edit("db", removes=True), as_typed=True)
    editor_of("prod", files).apply(Edit("a", removes=True), as_typed=True)
    editor_of("dev", files).apply(Edit("db", removes=True), as_typed=True)
    editor = editor_of("prod", files | {"prod.yml": "db: own\n"})
    editor.apply(Edit("db", removes=True), as_typed=True)
    assert "part 2" in "".join(editor.warnings())


@pytest.mark.parametrize(
    ("format", "line", "frame", "left"),
    [
        ("properties", "m.k%d=1\n", "%sz=1\n", "z=1\n"),
        ("env", "m.k%d=1\n", "%sz=1\n", "z=1\n"),
        ("yaml", "m.k%d: 1\n", "m: {a: 1}\n%s# kept\nz: 1\n", "# kept\nz: 1\n"),
        ("json", ', "m.k%d": 1', '{"z": 1%s}', '{"z": 1}'),
        ("toml", "m.k%d = 1\n", "%sz = 1\n", "z = 1\n"),
    ],
)
def test_a_section_of_flat_names_is_removed_without_a_parse_for_each(format, line, frame, left):
    content = frame % "".join(line % number for number in range(20))
    read_properties.cache_clear()
    assert edited(format, content.encode(), Edit("m", removes=True)) == left.encode()
    assert read_properties.cache_info().misses <= 3
