"""The output of an import or export. Results go to standard output; progress and warnings go to standard error."""

import contextlib
import sys
import threading
from collections.abc import Callable, Iterator

import click

from coordinator_common.printing import visible

PROGRESS_S = 5.0


class Report:
    """Prints results, warnings and progress, and asks the user for confirmation."""

    def __init__(self) -> None:
        self._warned: set[str] = set()

    def result(self, line: str) -> None:
        click.echo(visible(line))

    def status(self, line: str) -> None:
        click.echo(visible(line), err=True)

    def warn(self, line: str) -> None:
        """Prints each warning only once, because the same problems are found again whenever changes are copied."""
        if line not in self._warned:
            self._warned.add(line)
            self.status(line)

    def confirms(self, question: str) -> bool:
        """Asks a yes-or-no question. Returns False if standard input is not a terminal."""
        return sys.stdin.isatty() and click.confirm(visible(question), err=True)

    @contextlib.contextmanager
    def progress(self, doing: str, total: int = 0) -> Iterator[Callable[[int], None]]:
        """Prints a progress counter periodically, even if it is unchanged. Yields a function that increases it."""
        done, ended = 0, threading.Event()

        def advance(count: int) -> None:
            nonlocal done
            done += count

        def show() -> None:
            while not ended.wait(PROGRESS_S):
                self.status(f"{doing}: {done} of {total}" if total else f"{doing}: {done} so far")

        showing = threading.Thread(target=show, daemon=True)
        showing.start()
        try:
            yield advance
        finally:
            ended.set()
            showing.join()
