"""The messages between a node and a worker process. Each message is preceded by its size in four bytes."""

from typing import IO

import msgspec


class Job(msgspec.Struct, array_like=True):
    """A request to a worker process to call a function."""

    module: str
    function: str
    arguments: list[msgspec.Raw]
    limit_s: float
    """The job's limit of CPU time."""


class Answer(msgspec.Struct, array_like=True):
    """The outcome of a job."""

    result: msgspec.Raw
    error: tuple[int, str, str, dict[str, str]] | None
    """The arguments of the RequestError that the job raised, or None if it succeeded."""
    last: bool
    """Whether the process should be replaced, to free its memory."""


def write_frame(stream: IO[bytes], content: bytes) -> None:
    """Writes one message."""
    stream.write(len(content).to_bytes(4, "big"))
    stream.write(content)
    stream.flush()


def read_frame(stream: IO[bytes]) -> bytes | None:
    """Returns one message, or None at the end of the stream."""
    size = stream.read(4)
    if len(size) < 4:
        return None
    content = stream.read(int.from_bytes(size, "big"))
    return content if len(content) == int.from_bytes(size, "big") else None
