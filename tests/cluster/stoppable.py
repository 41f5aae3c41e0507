"""Runs coordctl in a process that pauses after a given number of calls, until the test resumes or ends it.

The page size is reduced to a few keys, so that even a small subtree takes many calls.
"""

import itertools
import multiprocessing
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from multiprocessing.connection import Connection as Pipe
from pathlib import Path

from coordctl.subtrees import mover, sources
from coordinator_client._sync.core import keys
from coordinator_client._sync.core.connection import Connection
from coordinator_client.cli import main

WAIT_S = 100

_processes = multiprocessing.get_context("forkserver")
_processes.set_forkserver_preload([__name__, "tests.support.whole_client"])


class Stoppable:
    """One run of coordctl, which pauses after `calls` calls. If `calls` is 0, it never pauses."""

    def __init__(self, words: Sequence[str], env: Mapping[str, str], log: Path, calls: int) -> None:
        self._log = log
        self._pipe, theirs = _processes.Pipe()
        self._process = _processes.Process(
            target=_run, args=(words, env, log, calls, theirs), daemon=True
        )
        self._process.start()
        theirs.close()

    def stands_still(self) -> bool:
        """Waits until coordctl pauses or exits. Returns whether it has paused."""
        assert self._pipe.poll(WAIT_S), "coordctl hangs"
        try:
            return self._pipe.recv()
        except EOFError:
            return False

    def finish(self, number: int | None = None) -> tuple[int, str]:
        """Sends the signal `number`, if given, and resumes coordctl. Returns its exit code and all its output."""
        if number is not None:
            os.kill(self._process.pid, number)
        self._pipe.close()
        self._process.join(WAIT_S)
        assert self._process.exitcode is not None, "coordctl hangs"
        return self._process.exitcode, self._log.read_text()


def _run(words: Sequence[str], env: Mapping[str, str], log: Path, calls: int, pipe: Pipe) -> None:
    with log.open("w") as file:
        for stream in (1, 2):
            os.dup2(file.fileno(), stream)
    os.environ.update(env)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    mover.PAGE_ITEMS = sources.KEYS_AT_ONCE = keys.PART_KEYS_MAX = 4
    call, numbers = Connection.call, itertools.count(1)

    def counted(*arguments, **options):
        reply = call(*arguments, **options)
        if next(numbers) == calls:
            pipe.send(True)
            pipe.poll(WAIT_S)
        return reply

    Connection.call = counted
    sys.argv = ["coordctl", *words]
    main()
