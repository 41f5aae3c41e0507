"""Evaluates Consul's `filter` expressions, such as `"blue" in Service.Tags and Service.Meta.stage != test`.

A selector is a path of fields, such as `Service.Tags`. The fields must exist in the class of the reply's items. If the
path leads through a list, a comparison is true if it is true for any element.
"""

import json
import re
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any, NamedTuple

from msgspec import inspect

from coordinator.gateways.consul.calls import BOOLEANS
from coordinator.gateways.consul.errors import ConsulError
from coordinator_common.budget import CHARACTERS_PER_STEP, Budget, OverBudget

SIZE_MAX = 8_192
DEPTH_MAX = 32
PATTERNS_MAX = 8
PATTERN_SIZE_MAX = 256
PATTERN_SIZE_BYTES_MAX = 32 * 1024
"""The memory limit of a compiled regular expression."""
STEPS_PER_ITEM = 1_000
"""The average work that a filter may do per item, in the evaluation steps that `Budget` counts."""
STEPS_MAX = 10_000
"""The maximum number of `Budget` steps that a filter may spend on a single item."""

_TOKEN = re.compile(
    r"""\s*(?:(?P<text>"(?:[^"\\]|\\.)*+"|`[^`]*`)|(?P<sign>==|!=|[()\[\]])"""
    r"""|(?P<word>\.?[A-Za-z0-9_][A-Za-z0-9_/.]*|-[0-9][0-9.]*))""",
    re.DOTALL,
)

Test = Callable[[Any], bool]


class _Token(NamedTuple):
    kind: str
    text: str


_END = _Token("end", "")


def _invalid(reason: str) -> ConsulError:
    return ConsulError(500, f"Failed to create boolean expression evaluator: {reason}")


class Filter:
    """A compiled filter expression, which is applied to the items of one reply."""

    def __init__(self, expression: str, kind: type) -> None:
        """`kind` is the class of the items. An empty expression matches every item. Raises ConsulError."""
        self._budget = Budget(STEPS_MAX)
        self._kind = _type_of(kind)
        self._patterns = 0
        self._tokens = _tokens_of(expression)
        self._test: Test | None = None
        if expression:
            self._test = self._any(0)
            self._expect("")

    def __call__(self, item: object) -> bool:
        """Returns whether an item matches. Raises ConsulError if that takes too much work."""
        if self._test is None:
            return True
        self._budget.left = min(self._budget.left + STEPS_PER_ITEM, STEPS_MAX)
        try:
            return self._test(item)
        except OverBudget:
            raise ConsulError(400, "The filter takes too much work: use a simpler one") from None

    # --- parsing --------------------------------------------------------------------------------------

    def _next(self) -> _Token:
        return self._tokens.pop() if self._tokens else _END

    def _accept(self, text: str) -> bool:
        token = self._tokens[-1] if self._tokens else _END
        found = token.kind != "text" and token.text == text
        if found:
            self._next()
        return found

    def _expect(self, text: str) -> None:
        if not self._accept(text):
            found = self._next().text[:100] or "the end"
            raise _invalid(f"no match found, expected: {text or 'the end'}, not {found}")

    def _any(self, depth: int) -> Test:
        tests = [self._all(depth)]
        while self._accept("or"):
            tests.append(self._all(depth))
        return tests[0] if len(tests) == 1 else lambda item: any(test(item) for test in tests)

    def _all(self, depth: int) -> Test:
        tests = [self._single(depth)]
        while self._accept("and"):
            tests.append(self._single(depth))
        return tests[0] if len(tests) == 1 else lambda item: all(test(item) for test in tests)

    def _single(self, depth: int) -> Test:
        if depth > DEPTH_MAX:
            raise _invalid(f"it is nested more than {DEPTH_MAX} levels deep")
        if self._accept("not"):
            test, spend = self._single(depth + 1), self._budget.spend

            def opposite(item: Any) -> bool:
                spend(1)
                return not test(item)

            return opposite
        if self._accept("("):
            inner = self._any(depth + 1)
            self._expect(")")
            return inner
        return self._comparison()

    def _comparison(self) -> Test:
        left = self._operand()
        if self._accept("is"):
            negated = self._accept("not")
            self._expect("empty")
            return self._select(left, "empty", "", negated)
        for sign in ("==", "!="):
            if self._accept(sign):
                return self._select(left, "==", ".".join(self._operand()), sign == "!=")
        negated = self._accept("not")
        if self._accept("in"):
            return self._select(self._operand(), "in", ".".join(left), negated)
        if self._accept("contains"):
            return self._select(left, "in", ".".join(self._operand()), negated)
        self._expect("matches")
        return self._select(left, "matches", ".".join(self._operand()), negated)

    def _operand(self) -> list[str]:
        """Parses an operand into the parts of a selector. If it is a literal, the caller joins the parts with dots."""
        token = self._next()
        if token.kind == "text":
            return [_unquoted(token.text)]
        if token.kind != "word" or token.text.startswith("."):
            raise _invalid(f"no match found, expected a selector or a value, not {token.text!r}")
        parts = token.text.split(".")
        while self._accept("["):
            if (key := self._next()).kind != "text":
                raise _invalid("no match found, expected a text in quotes after [")
            parts.append(_unquoted(key.text))
            self._expect("]")
            if self._tokens and self._tokens[-1].text.startswith("."):
                parts += self._next().text.split(".")[1:]
        return parts

    # --- evaluating -----------------------------------------------------------------------------------

    def _select(self, path: list[str], operator: str, value: str, negated: bool) -> Test:
        selector, spend = ".".join(path)[:200], self._budget.spend

        def along(kind: inspect.Type, rest: Sequence[str]) -> Test:
            if not rest:
                test = self._compare(kind, operator, value, selector)
                return lambda found: test(found) != negated
            if isinstance(kind, inspect.CollectionType):
                each = along(kind.item_type, rest)
                return lambda found: any(map(each, found))
            if isinstance(kind, inspect.DictType):
                key, below = rest[0], along(kind.value_type, rest[1:])
                absent = (operator == "empty") != negated

                def in_mapping(found: Any) -> bool:
                    spend(2)
                    return below(found[key]) if key in found else absent

                return in_mapping
            fields = kind.fields if isinstance(kind, inspect.StructType) else ()
            field = next((each for each in fields if each.encode_name == rest[0]), None)
            if field is None:
                raise _invalid(f'Selector "{selector}" is not valid')
            name, inner = field.name, along(field.type, rest[1:])

            def in_object(found: Any) -> bool:
                spend(2)
                return inner(getattr(found, name))

            return in_object

        return along(self._kind, path)

    def _compare(self, kind: inspect.Type, operator: str, value: str, selector: str) -> Test:
        spend = self._budget.spend
        text = isinstance(kind, inspect.StrType)
        items = kind.item_type if isinstance(kind, inspect.CollectionType) else None
        mapping = isinstance(kind, inspect.DictType)
        if operator == "empty" and (text or mapping or items is not None):
            return lambda found: not found
        if operator == "in" and (text or mapping or isinstance(items, inspect.StrType)):

            def contains(found: Any) -> bool:
                spend(len(found) // (CHARACTERS_PER_STEP if text else 8))
                return value in found

            return contains
        if operator == "matches" and text:
            return self._pattern(value)
        if operator == "==" and (text or isinstance(kind, inspect.IntType | inspect.BoolType)):
            wanted = value if text else _converted(kind, value, selector)
            return lambda found: bool(found == wanted)
        raise _invalid(f'Invalid match operator "{operator}" for selector "{selector}"')

    def _pattern(self, pattern: str) -> Test:
        self._patterns += 1
        if self._patterns > PATTERNS_MAX or len(pattern) > PATTERN_SIZE_MAX:
            raise _invalid(
                f"it may have {PATTERNS_MAX} regular expressions of {PATTERN_SIZE_MAX} characters"
            )
        compiled = compile_pattern(pattern)
        size, spend = int(compiled.programsize), self._budget.spend

        def matches(found: str) -> bool:
            spend(10 + size * len(found) // CHARACTERS_PER_STEP)
            return compiled.search(found) is not None

        return matches


def compile_pattern(pattern: str, *, groups: bool = False) -> Any:
    """Compiles a regular expression that a client has sent. Raises ConsulError."""
    # RE2 has the syntax of Go, and takes linear time. It is imported here because few nodes ever need it.
    import re2

    options = re2.Options()
    options.max_mem, options.log_errors = PATTERN_SIZE_BYTES_MAX, False
    options.never_capture = not groups
    try:
        return re2.compile(pattern, options)
    except re2.error, UnicodeError:
        raise _invalid(f"the regular expression {pattern!r} is invalid or too large") from None


@cache
def _type_of(kind: type) -> inspect.Type:
    return inspect.type_info(kind)


def _tokens_of(expression: str) -> list[_Token]:
    """Returns the tokens of an expression in reverse order, so that the parser can pop them."""
    if len(expression) > SIZE_MAX:
        raise _invalid(f"it is longer than {SIZE_MAX} characters")
    tokens, position, end = [], 0, len(expression.rstrip())
    while position < end:
        found = _TOKEN.match(expression, position)
        if found is None or found.lastgroup is None:
            raise _invalid(f"no match found at {expression[position : position + 20].strip()!r}")
        tokens.append(_Token(found.lastgroup, found[found.lastgroup]))
        position = found.end()
    return tokens[::-1]


def _unquoted(text: str) -> str:
    try:
        found = text[1:-1] if text.startswith("`") else str(json.loads(text, strict=False))
        found.encode()
    except ValueError:
        raise _invalid(f"invalid escape in {text[:100]!r}; use backticks for raw text") from None
    return found


def _converted(kind: inspect.Type, value: str, selector: str) -> int | bool:
    if isinstance(kind, inspect.BoolType) and value in BOOLEANS:
        return BOOLEANS[value]
    if isinstance(kind, inspect.IntType) and re.fullmatch(r"-?[0-9]{1,19}", value):
        return int(value)
    raise _invalid(f'Failed to coerce value "{value[:100]}" for selector "{selector}"')
