"""Speeds up Python programs by forking them from a process that has already done their slow imports.

A program has its own process, arguments, environment and standard streams, as if `python` had started it.
"""

import importlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import ModuleType, TracebackType
from typing import Any, NoReturn, Self

from coordinator_common.quick_imports import quick_imports
from scripts.environment import ROOT


class Python:
    """The process from which programs are forked."""

    def __init__(self, folder: Path, *modules: str) -> None:
        self._output = folder / "output"
        """Standard output and error of the latest program."""
        self._process = subprocess.Popen(
            [sys.executable, "-u", "-m", "tests.support.preloaded", *modules],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._process.communicate()

    def run(
        self,
        program: Path | str,
        *arguments: str,
        cwd: Path,
        env: Mapping[str, str] = os.environ,
        timeout_s: int = 60,
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program, from a file or from its text, until it ends or the time is up."""
        if isinstance(program, str):
            text, program = program, self._output.with_suffix(".py")
            program.write_text(text, encoding="utf-8")
        streams = [str(self._output.with_suffix(name)) for name in (".stdout", ".stderr")]
        order = {
            "command": [str(program), *arguments],
            "cwd": str(cwd),
            "env": dict(env),
            "streams": streams,
            "timeout_s": timeout_s,
        }
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.write(json.dumps(order) + "\n")
        self._process.stdin.flush()
        status = int(self._process.stdout.readline())
        texts = [Path(name).read_text(encoding="utf-8") for name in streams]
        return subprocess.CompletedProcess(order["command"], status, *texts)


class UncachedLoader(SourceFileLoader):
    """Skips the bytecode cache, which confuses two programs of equal size that were written in the same second."""

    def path_stats(self, path: str) -> NoReturn:
        raise OSError


def main() -> None:
    """Runs a program for each line of standard input, and prints its exit code."""
    with quick_imports():
        for module in sys.argv[1:]:
            importlib.import_module(module)
    for line in sys.stdin:
        if pid := os.fork():
            _, status = os.waitpid(pid, 0)
            print(os.waitstatus_to_exitcode(status))
        else:
            become(json.loads(line))
            return


def become(order: dict[str, Any]) -> None:
    """Turns this process into the requested program, and runs it."""
    os.setsid()
    for number, name in enumerate((os.devnull, *order["streams"])):
        descriptor = os.open(name, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.chdir(order["cwd"])
    os.environ.clear()
    os.environ.update(order["env"])
    # Ends a program that hangs; its exit code is the negative number of this signal.
    signal.alarm(order["timeout_s"])
    sys.argv = order["command"]
    file = sys.argv[0]
    sys.path[0] = str(Path(file).parent)
    module = ModuleType("__main__")
    module.__file__ = file
    sys.modules["__main__"] = module
    UncachedLoader("__main__", file).exec_module(module)


if __name__ == "__main__":
    main()
