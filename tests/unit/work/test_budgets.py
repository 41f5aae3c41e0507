"""Each parser and evaluator of user content needs bounded steps and memory for large, deep or repetitive input.

Steps are counted twice: by the work budgets of the code, and by these tests, which count the interpreter's function
calls. So work that a budget overlooks also fails a test.
"""

import json
import random

import pytest

from coordinator.node.channels.patterns import Pattern
from coordinator_common.budget import OverBudget, limited
from coordinator_common.configuration import values
from coordinator_common.configuration.documents import read_properties
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.schemas.checks import Unfit, check
from coordinator_common.configuration.sources import Request, find_sources
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.configuration.typed import bind
from coordinator_common.flags import definitions, flagd, targeting
from coordinator_common.flags.evaluation import read_flag
from coordinator_common.flags.faults import Fault
from tests.support.thoroughness import share
from tests.unit.work.costs import MIB, measured

SEEDS = range(share(10))


def nested(value, depth, wrap):
    for _ in range(depth):
        value = wrap(value)
    return value


# --- flags ------------------------------------------------------------------------------------------

TEXT, LIST, USER = {"var": "text"}, {"var": "list"}, {"var": "targetingKey"}
ATTRIBUTES = {"text": "a." * 30_000, "list": [0] * 30_000, "deep": nested(0, 500, lambda v: [v])}

RULES = {
    "a loop of a wide rule": lambda n: {"some": [[0] * n, {"or": [0] * n}]},
    "a loop of an attribute": lambda n: {"some": [LIST, {"or": [0] * n}]},
    "a loop of a long list": lambda n: {"map": [[0] * n, [0] * n]},
    "a loop of a search": lambda n: {"some": [LIST, {"in": [1, [0] * 20 * n]}]},
    "a loop of a long text": lambda n: {"map": [LIST, {"cat": ["x" * 50 * n, {"var": ""}]}]},
    "texts": lambda n: {"cat": [TEXT] * n},
    "lists": lambda n: {"merge": [LIST] * n},
    "lists as texts": lambda n: {"and": [{"!=": [LIST, "x"]}] * n},
    "all attributes": lambda n: {"and": [{"==": [{"var": ""}, {"var": ""}]}] * n},
    "searches": lambda n: {"or": [{"in": [USER, LIST]}] * n},
    "paths": lambda n: {"missing": ["deep" + ".0" * 100] * n},
    "paths in attributes": lambda n: {"missing": [TEXT] * n},
    "copies": lambda n: nested([0] * n, 45, lambda rule: {"merge": rule}),
    "products": lambda n: {"*": [10**18] * n},
    "hashes": lambda n: {"and": [{"fractional": [LIST, ["on", 1]]}] * n},
    "versions": lambda n: {"or": [{"sem_ver": [f"1.{i}", "=", "2"]} for i in range(n)]},
    "levels": lambda n: {"or": [nested([0] * 20 * n, 45, lambda v: [v]), {"typo": 1}]},
}


def definition(rule=None, variants=None):
    document = {"variants": variants or {"on": True}, "targeting": rule and {"!!": [rule]}}
    return json.dumps(document, separators=(",", ":")).encode()


@pytest.mark.ci
@pytest.mark.parametrize("kind", RULES)
@pytest.mark.parametrize("seed", SEEDS)
def test_rules(kind, seed):
    content = definition(RULES[kind](int(5000 ** random.Random(f"{kind}{seed}").uniform(0.6, 1))))
    flag = None
    with measured(Fault, calls_max=20 * targeting.SIZE_MAX, bytes_max=8 * MIB):
        flag = read_flag("f", content)
    if flag is not None:
        with measured(calls_max=10 * targeting.STEPS_MAX, bytes_max=4 * MIB):
            flag.evaluate("u" * 60_000, ATTRIBUTES)


@pytest.mark.ci
def test_large_rules_of_real_flags_fit():
    ids = list(range(100_000, 150_000))
    countries = [{"==": [{"var": "country"}, f"c{n}"]} for n in range(800)]
    groups = {"some": [{"var": "groups"}, {"in": [{"var": ""}, [f"g{n}" for n in range(1000)]]}]}
    content = definition({"or": [{"in": [USER, ids]}, *countries, groups]}, {"true": 1, "false": 0})
    flag = read_flag("f", content)
    attributes = {"groups": [f"h{n}" for n in range(2000)]}
    assert [flag.evaluate(user, attributes).value for user in ("149999", "7")] == [1, 0]


FEW_CALLS = {"calls_max": targeting.SIZE_MAX + 1000, "bytes_max": 8 * MIB}


@pytest.mark.ci
def test_a_long_list_of_constants_takes_few_calls():
    rule = {"in": [{"var": "n"}, {"merge": [list(range(9000))]}]}
    content = definition(rule, {"true": 1, "false": 0})
    with measured(**FEW_CALLS):
        flag = read_flag("f", content)
    assert [flag.evaluate("u", {"n": n}).value for n in (8999, 9000)] == [1, 0]


@pytest.mark.parametrize("rule", [{"or": [0] * 20_000}, [[]] * 20_000], ids=["arguments", "list"])
def test_a_rule_with_too_many_items_is_refused_after_few_calls(rule):
    content = definition(rule)
    with measured(**FEW_CALLS), pytest.raises(Fault, match="the rule is too large"):
        read_flag("f", content)


def test_an_evaluation_beyond_its_budget_fails():
    flag = read_flag("f", definition(RULES["a loop of a wide rule"](1000)))
    assert "more than 20000 steps" in flag.evaluate("u", {}).message


@pytest.mark.ci
@pytest.mark.parametrize("seed", SEEDS)
def test_values_of_flags(seed):
    chance = random.Random(seed)
    for depth in (chance.randrange(130, 900), *range(900, 1000, 7), 100_000):
        with pytest.raises(Fault, match="nested too deeply"):
            read_flag("f", b'{"variants":{"v":%s}}' % (b"[" * depth + b"]" * depth))
    many = definition(
        variants={"v": [chance.choice([0, [], {}])] * chance.randrange(50_000, 170_000)}
    )
    with measured(Fault, calls_max=1000, bytes_max=40 * definitions.SIZE_BYTES_MAX):
        read_flag("f", many)


@pytest.mark.ci
@pytest.mark.parametrize("seed", SEEDS)
def test_files_of_flagd(seed, monkeypatch):
    monkeypatch.setattr(flagd, "RULE_VALUES_MAX", 5000)
    monkeypatch.setattr(flagd, "FILE_BYTES_MAX", 2 * MIB)
    n = random.Random(seed).randrange(200, 400)
    text, references = "x" * 200_000, {"cat": [{"$ref": "r"}] * n}
    for file in (
        {"$evaluators": {"r": text}, "flags": {"f": {"targeting": references}}},
        {"$evaluators": {"r": [0] * n}, "flags": {"f": {"targeting": references}}},
        {"metadata": {"m": text}, "flags": {f"f{i}": {} for i in range(n)}},
    ):
        content = json.dumps(file).encode()
        with measured(calls_max=100_000, bytes_max=8 * MIB), pytest.raises(Fault):
            flagd.read_flagd(content)


# --- documents ----------------------------------------------------------------------------------------

ALIASES = "a: &a [" + "0," * 9 + "]\nb: &b [" + "*a," * 9 + "]\nc: &c [" + "*b," * 9 + "]\n"
ON_PROFILE = "spring.config.activate.on-profile"


def lines(count, line):
    return "".join(
        line.replace("#N", str(n)).replace("#M", str(n + 1)) + "\n" for n in range(count)
    )


DOCUMENTS = {
    "aliases": lambda n: ("yaml", ALIASES + "d: [" + "*c," * n + "]"),
    "aliases in parts": lambda n: ("yaml", "---\n".join([ALIASES] * (n // 20))),
    "aliases of a text": lambda n: ("yaml", f"a: &a {'x' * 10 * n}\nb: [{'*a,' * n}]"),
    "merged mappings": lambda n: (
        "yaml",
        "a0: &a0 {}\n" + lines(n // 9, "a#M: &a#M {<<: *a#N, k#N: 1}"),
    ),
    "levels": lambda n: ("yaml", "a: " + "[" * 48 + "0," * n + "]" * 48),
    "too many levels": lambda n: ("json", '{"a":' * 2 * n + "0" + "}" * 2 * n),
    "a long key": lambda n: ("json", json.dumps({"k" * 10 * n: [0] * n})),
    "dots": lambda n: ("toml", "a." * 5 * n + "a = 1"),
    "dots between quotes": lambda n: ("toml", "[" + "'a' . " * 2 * n + "a]"),
    "tables": lambda n: ("toml", lines(n // 9, "[[a.b.c]]\nk = #N")),
    "continued lines": lambda n: ("properties", "a=" + "x\\\n" * 2 * n),
    "lists with commas": lambda n: ("properties", "k" * n + "[]=" + "," * n),
    "parts": lambda n: ("properties", lines(n // 4, "a=#N\n#---")),
    "blanks": lambda n: ("env", "A=1" + " " * 9 * n + "x"),
    "variables": lambda n: ("env", lines(n // 3, "A_B_#N=1")),
    "placeholders that double": lambda n: (
        "properties",
        lines(19, "a#N=${a#M}${a#M}") + "a19=" + "x" * n,
    ),
    "empty placeholders": lambda n: ("properties", lines(18, "a#N=" + "${a#M:}" * (n // 50))),
    "nested placeholders": lambda n: ("properties", "a=" + "${x:" * n + "}" * n),
    "open placeholders": lambda n: ("properties", "a=" + "${" * 2 * n),
    "expressions of profiles": lambda n: ("properties", f"{ON_PROFILE}=" + "!a&" * n + "b"),
    "brackets of profiles": lambda n: ("properties", f"{ON_PROFILE}=" + "(" * n + "a" + ")" * n),
    "groups of profiles": lambda n: (
        "properties",
        "spring.profiles.group.default=" + "default," * n,
    ),
}
WORK_MAX = 30_000


def load(format, text):
    """Does what the library does with a document."""
    read_properties.cache_clear()
    with values.budgeted():
        entries = [(f"/config/a/default.{format}".encode(), text.encode())]
        return bind(Merged(find_sources(entries, Request(("a",)))), dict).settings


@pytest.mark.ci
@pytest.mark.parametrize("kind", DOCUMENTS)
@pytest.mark.parametrize("seed", SEEDS)
def test_documents(kind, seed, monkeypatch):
    monkeypatch.setattr(values, "WORK_MAX", WORK_MAX)
    format, text = DOCUMENTS[kind](random.Random(f"{kind}{seed}").randrange(300, 2000))
    load(format, "")
    with measured(InvalidDocument, calls_max=10 * WORK_MAX, bytes_max=4 * MIB):
        load(format, text)


@pytest.mark.parametrize(
    "kind", ["levels", "tables", "parts", "variables", "expressions of profiles"]
)
def test_the_steps_for_documents_grow_with_their_size(kind):
    def steps(size):
        with limited(values.WORK_MAX) as budget:
            load(*DOCUMENTS[kind](size))
        return values.WORK_MAX - budget.left

    assert 2 * steps(100) < steps(400) < 5 * steps(100)


def test_the_documents_of_a_program_share_one_budget(monkeypatch):
    monkeypatch.setattr(values, "WORK_MAX", WORK_MAX)
    entries = [(b"/config/a/p%d.json" % n, b'{"k%d": [%s0]}' % (n, b"0," * 200)) for n in range(50)]
    request = Request(("a",), tuple(f"p{n}" for n in range(50)))
    with values.budgeted():
        Merged(find_sources(entries[:1], request))
    with pytest.raises(InvalidDocument, match="more than 30000 steps"), values.budgeted():
        Merged(find_sources(entries, request))


@pytest.mark.ci
def test_what_foreign_parsers_would_take_too_long_for_is_refused():
    with pytest.raises(InvalidDocument, match="nest deeper"):
        load("toml", "a." * 200_000 + "a = 1")
    with pytest.raises(InvalidDocument, match="line 2: a line is continued"):
        load("properties", "b=1\na=" + "x\\\n" * 200_000)
    dots = "a." * 99
    texts = f"# {dots}\nb = '{dots}'\nc = \"\\\"{dots}\"\nd = '''\n'{dots}''''\ne = \"\"\"\n\"{dots}\"\"\""
    assert len(load("toml", texts + "\nf = [" + "1.5, " * 99 + "]")) == 5


@pytest.mark.ci
@pytest.mark.parametrize("seed", SEEDS)
def test_schemas(seed, monkeypatch):
    """The cost of the schema validator itself is bounded by the limits of its worker process."""
    monkeypatch.setattr(values, "WORK_MAX", WORK_MAX)
    n = random.Random(seed).randrange(100, 300)
    schema = {"properties": {f"k{i}": {"$ref": "#"} for i in range(n)}}
    document = nested({f"k{i}": {} for i in range(n)}, 40, lambda value: {"k0": value})
    arguments = (
        b"/config/a/default.json",
        json.dumps(document).encode(),
        json.dumps(schema).encode(),
    )
    with measured(Unfit, calls_max=10 * WORK_MAX, bytes_max=4 * MIB):
        check(*arguments)


def test_a_budget_of_the_caller_applies_instead():
    with pytest.raises(OverBudget), limited(10):
        load("yaml", "a: [1, 2, 3]")


# --- patterns of channels -------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", SEEDS)
def test_patterns(seed):
    chance = random.Random(seed)
    pieces = [
        b"*",
        b"?",
        b"a",
        b"*a",
        b"\\a",
        b"[\x01-\xff]",
        b"[^b]",
        b"[a%c]" % chance.randrange(94, 256),
    ]
    for _ in range(10):
        text = b"*" + b"".join(chance.choices(chance.sample(pieces, 2), k=1024))[:1023]
        pattern, name = Pattern(text), b"a" * chance.randrange(900, 1025)
        with measured(calls_max=30 * pattern.steps, bytes_max=100_000):
            pattern.matches(name)
