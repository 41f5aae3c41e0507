"""Conditions of a transaction, written with Python's operators: `Key("/a").version == 3`.

>>> Key("/a").version == 3
Compare(/a version == 3)
>>> Prefix("/locks/").missing()
Compare(/locks/* exists == False)

A condition on a prefix or span (a range of keys) must be met by every key in it. If it contains no key, the version,
the revisions and the session count as 0, and a condition on the value is not met.
"""

from dataclasses import dataclass
from typing import Any, NoReturn

from coordinator_client.errors import InvalidArgument
from coordinator_client.pb import common_pb2, kv_pb2
from coordinator_common import validation
from coordinator_common.printing import spell_key

_OPERATORS = {
    "==": kv_pb2.Compare.EQUAL,
    "!=": kv_pb2.Compare.NOT_EQUAL,
    "<": kv_pb2.Compare.LESS,
    "<=": kv_pb2.Compare.LESS_OR_EQUAL,
    ">": kv_pb2.Compare.GREATER,
    ">=": kv_pb2.Compare.GREATER_OR_EQUAL,
}


def selector(
    key: str | bytes, *, prefix: bool = False, range_end: str | bytes | None = None
) -> common_pb2.Selector:
    """Returns the selector of one key, of a prefix, or of the half-open range [key, range_end)."""
    prefix = validation.flag(prefix, "prefix")
    start = validation.to_bytes(key, "key")
    end = None if range_end is None else validation.to_bytes(range_end, "range_end")
    if prefix and end is not None:
        raise InvalidArgument("give either prefix or range_end, not both")
    if end is not None and not end:
        raise InvalidArgument(r"range_end is empty; one zero byte (b'\0') means no upper end")
    if not prefix and end is None:
        if not start:
            raise InvalidArgument("the key is empty; for all keys, give prefix=True")
        return common_pb2.Selector(key=start)
    return common_pb2.Selector(key=start, prefix=prefix, range_end=end or b"")


def describe(selector: common_pb2.Selector) -> str:
    """Returns a description of the selected keys: /a, /a/* or [/a, /b)."""
    start = spell_key(selector.key)
    if selector.prefix:
        return f"{start}*"
    end = spell_key(selector.range_end)
    return f"[{start}, {end})" if end else start


@dataclass(frozen=True, repr=False)
class Compare:
    """One condition, for `Txn.when`. It can't be used as a Python bool, because only the cluster evaluates it."""

    selector: Key
    target: str
    operator: str
    operand: int | bytes | bool

    def message(self) -> kv_pb2.Compare:
        """Returns the condition as a protobuf message."""
        return kv_pb2.Compare(**self.fields())

    def fields(self) -> dict[str, Any]:
        """Returns the fields of the condition's protobuf message."""
        return {
            "selector": self.selector.selector,
            "operator": _OPERATORS[self.operator],
            self.target: self.operand,
        }

    def __bool__(self) -> NoReturn:
        raise TypeError(
            "a condition has no truth value, because the cluster evaluates it: "
            "pass several conditions to when(...), separated by commas"
        )

    def __repr__(self) -> str:
        return f"Compare({self.selector} {self.target} {self.operator} {self.operand!r})"


class Target[T]:
    """A property of keys that can be compared; the operators return a Compare."""

    __hash__ = None  # type: ignore[assignment]  # `==` returns a Compare, so there is no hash

    def __init__(self, of: Key, name: str) -> None:
        self._of = of
        self._name = name

    def __bool__(self) -> NoReturn:
        raise TypeError(
            f"{self._name} of {self._of} has no truth value, because only the cluster knows it: "
            f"compare it, as in .{self._name} == …, and pass that to when(...)"
        )

    def _compare(self, operator: str, operand: object) -> Compare:
        if self._name == "value":
            if not isinstance(operand, str | bytes):
                raise InvalidArgument(
                    f"a value is compared with str or bytes, not {validation.shown(operand)}"
                )
            encoded = validation.to_bytes(operand, "value")
            return Compare(self._of, self._name, operator, encoded)
        # An open session, or another object with an id, is compared by its id.
        number = getattr(operand, "id", operand)
        if isinstance(number, bool) or not isinstance(number, int):
            raise InvalidArgument(
                f"{self._name} is compared with an int, not {validation.shown(operand)}"
            )
        number = validation.whole(number, self._name, at_least=-validation.INT64_MAX - 1)
        return Compare(self._of, self._name, operator, number)

    def __eq__(self, operand: object) -> Compare:  # type: ignore[override]  # builds a condition, not a bool
        return self._compare("==", operand)

    def __ne__(self, operand: object) -> Compare:  # type: ignore[override]  # builds a condition, not a bool
        return self._compare("!=", operand)

    def __lt__(self, operand: T) -> Compare:
        return self._compare("<", operand)

    def __le__(self, operand: T) -> Compare:
        return self._compare("<=", operand)

    def __gt__(self, operand: T) -> Compare:
        return self._compare(">", operand)

    def __ge__(self, operand: T) -> Compare:
        return self._compare(">=", operand)


class Key:
    """Builds a transaction's conditions on one key, such as `Key("/a").version == 1`."""

    def __init__(self, key: str | bytes) -> None:
        self.selector = selector(key)

    @property
    def value(self) -> Target[str | bytes]:
        """The value, which is compared byte by byte."""
        return Target(self, "value")

    @property
    def version(self) -> Target[int]:
        """The number of writes to the key, including the write that created it; 0 if the key does not exist."""
        return Target(self, "version")

    @property
    def create_revision(self) -> Target[int]:
        """The revision at which the key was created; 0 if the key does not exist."""
        return Target(self, "create_revision")

    @property
    def mod_revision(self) -> Target[int]:
        """The revision of the key's last change; 0 if the key does not exist."""
        return Target(self, "mod_revision")

    @property
    def session(self) -> Target[int]:
        """The session that owns the key; 0 if there is none. It can be compared with an open session or an id."""
        return Target(self, "session")

    def exists(self) -> Compare:
        """Returns the condition that the key exists. For a `Prefix` or `Span`, at least one key in it must exist."""
        return Compare(self, "exists", "==", True)

    def missing(self) -> Compare:
        """Returns the condition that the key does not exist, or that a prefix or key range contains no keys."""
        return Compare(self, "exists", "==", False)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Key) and self.selector == other.selector

    def __hash__(self) -> int:
        return hash(self.selector.SerializeToString(deterministic=True))

    def __str__(self) -> str:
        return describe(self.selector)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self})"


class Prefix(Key):
    """Builds a transaction's conditions on all keys that start with a prefix, such as `Prefix("/a/").version == 1`.

    A comparison must hold for each of these keys. An empty prefix means all keys.
    """

    def __init__(self, prefix: str | bytes) -> None:
        self.selector = selector(prefix, prefix=True)


class Span(Key):
    """Builds a transaction's conditions on all keys in a range, such as `Span("/a", "/c").version == 1`.

    The range includes its start (`/a`), but not its end (`/c`). A comparison must hold for each key in the range.
    """

    def __init__(self, start: str | bytes, end: str | bytes) -> None:
        self.selector = selector(start, range_end=end)
