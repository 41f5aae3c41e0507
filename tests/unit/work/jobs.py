"""Functions that the tests run in worker processes."""

import os

from coordinator.errors import invalid


def repeat(text: bytes, times: int) -> tuple[int, bytes]:
    if times < 0:
        raise invalid("times", "is negative")
    return os.getpid(), text * times


def spin() -> None:
    while True:
        pass


def read_file(path: str) -> str:
    with open(path) as file:
        return file.read()
