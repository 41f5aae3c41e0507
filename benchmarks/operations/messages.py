"""What the command and its callers tell each other, as lines of JSON.

A caller is a process that runs one group against one server. It gets a `Job` as its argument. At each row, it prints
`Ready`, and then a `Cost` for each `TURN` that it reads, until it reads `NEXT`.
"""

from fnmatch import fnmatchcase

from msgspec import Struct

TURN, NEXT = "turn", "next"


class Shape(Struct, frozen=True):
    """The form of the inputs, apart from their size."""

    value_bytes: int = 128
    depth: int = 0
    """The number of further levels below each child of a folder of keys."""
    unicode: bool = False
    service_size: int = 2
    """The number of instances of each small service."""


class Job(Struct, frozen=True):
    group: str
    module: str
    size: int
    shape: Shape
    patterns: list[str]
    """The rows to measure."""
    turn_s: float
    """The CPU time that a turn should take."""
    system: str
    pid: int
    addresses: dict[str, str]
    """The server's addresses, by the names of a node's listeners, such as `client` and `consul`."""
    folder: str
    certificates: dict[str, tuple[str, str, str]]
    """The files of authority, certificate and key, by user. It is empty without TLS."""


class Ready(Struct, tag=True, frozen=True):
    row: str
    items: int
    """The size of the row's job or answer."""
    turn_s: float
    """The CPU time that a turn will take."""


class Cost(Struct, tag=True, frozen=True):
    """The CPU time of one operation."""

    server_ms: float
    client_ms: float


class Failure(Struct, tag=True, frozen=True):
    """It replaces `Ready` or `Cost`, after which the caller goes on to its next row."""

    row: str
    reason: str


def selects(patterns: list[str], row: str) -> bool:
    return any(fnmatchcase(row, pattern) for pattern in patterns)
