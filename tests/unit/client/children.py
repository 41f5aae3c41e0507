"""Runs functions in forked children of the test process."""

import ast
import gc
import os
import signal
import threading
import traceback
import warnings
from collections.abc import Callable
from typing import Any

import pytest

from coordinator_client._process import forks
from coordinator_client._transport.choice import GRPCIO, choose

CHILD_S = 30
ATTEMPTS_MAX = 5


class Child:
    """A forked process that runs a function and returns its result, which must consist of Python literals.

    Occasionally gRPC makes a child crash right after the fork (`_process/grpc_start.py`); then another
    one is forked.
    """

    def __init__(self, function: Callable[[], Any]) -> None:
        self._function = function
        self._fork()

    def _fork(self) -> None:
        # Collect garbage before the fork. Leftover grpc.aio objects of earlier tests wait for their thread when they
        # are deleted, and a child does not have that thread.
        gc.collect()
        if choose(None) == GRPCIO:
            # A fork while grpcio opens a connection can crash or hang either process.
            for thread in threading.enumerate():
                if thread.name == "coordinator-compare-endpoints" and thread.is_alive():
                    thread.join(CHILD_S)
        self._answer, answers = os.pipe()
        with warnings.catch_warnings():
            # Python warns about each fork of a process that has threads.
            warnings.simplefilter("ignore", DeprecationWarning)
            self.pid = os.fork()
        if self.pid == 0:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)  # Remove the handler of pytest-timeout.
            signal.alarm(CHILD_S)
            try:
                answer = repr((True, self._function()))
            except BaseException:
                answer = repr((False, traceback.format_exc()))
            with open(answers, "w", encoding="utf-8") as pipe:
                pipe.write(answer)
            os._exit(0)
        os.close(answers)

    def result(self) -> Any:
        """Waits for the end of the child; raises AssertionError with its traceback if it failed, or hung."""
        for _ in range(ATTEMPTS_MAX):
            with open(self._answer, encoding="utf-8") as pipe:
                answer = pipe.read()
            status = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
            if answer:
                fine, result = ast.literal_eval(answer)
                assert fine, result
                return result
            assert status in (-signal.SIGSEGV, -signal.SIGABRT), f"the child ended with {status}"
            self._fork()
        if choose(None) == GRPCIO:
            pytest.skip("gRPC made all children crash, because earlier tests have used grpc.aio")
        raise AssertionError("all children crashed")


def without_hooks(patch: pytest.MonkeyPatch) -> None:
    """Disables the client's fork hook, to simulate a fork in C code, for which Python runs no hooks."""
    hook = forks._after_fork
    patch.setattr(hook, "__code__", (lambda: None).__code__)


def in_child(function: Callable[[], Any]) -> Any:
    """Runs a function in a child process, and returns its result."""
    return Child(function).result()
