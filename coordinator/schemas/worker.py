"""A process that checks documents, so that a check that takes forever can be ended, and delays nobody else.

It reads questions from standard input, and writes an answer to each to standard output, until the input ends. Its
argument is how many seconds of processor time one may take. After that, the system ends the process.
"""

from __future__ import annotations

import signal
import sys

import msgspec

from coordinator.schemas.frames import read_frame, write_frame
from coordinator_client._shared.configuration.schemas.checks import Unfit, check

Question = tuple[bytes, bytes | None, bytes]
"""A key, the document, and the schema; see `checks.check`."""

_decoder = msgspec.msgpack.Decoder(Question)


def answer(question: bytes) -> str:
    """Returns why a document does not fit; empty if it does."""
    try:
        check(*_decoder.decode(question))
    except Unfit as error:
        return str(error)
    return ""


def main() -> None:
    """Answers questions."""
    # Ctrl-C in a terminal is for the node, which then ends this process.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    limit_s = float(sys.argv[1])
    while (question := read_frame(sys.stdin.buffer)) is not None:
        signal.setitimer(signal.ITIMER_PROF, limit_s)
        found = answer(question)
        signal.setitimer(signal.ITIMER_PROF, 0)
        write_frame(sys.stdout.buffer, found.encode())


if __name__ == "__main__":
    main()
