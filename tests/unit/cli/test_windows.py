"""Runs coordctl in a Python without the functions and modules that are documented as unavailable on Windows."""

import subprocess
import sys

import pytest

from coordinator_client.testing.nodes import Nodes

pytestmark = pytest.mark.ci

WINDOWS = """
import asyncio, os, select, signal, socket, sys, time
for name in signal.Signals.__members__.keys() - {"SIGABRT", "SIGFPE", "SIGILL", "SIGINT", "SIGSEGV", "SIGTERM"}:
    delattr(signal, name)
for module, names in {
    os: "fork register_at_fork killpg getpgrp getpgid setsid getuid geteuid fchmod O_NONBLOCK O_DIRECTORY WNOHANG",
    select: "poll epoll kqueue",
    signal: "pthread_sigmask alarm setitimer",
    socket: "MSG_DONTWAIT TCP_USER_TIMEOUT",
    time: "clock_gettime CLOCK_BOOTTIME CLOCK_MONOTONIC CLOCK_MONOTONIC_RAW CLOCK_REALTIME",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
sys.modules.update(dict.fromkeys(["fcntl", "termios", "resource", "pwd", "grp"]))
del asyncio.SelectorEventLoop.add_signal_handler
def refuse_folders(event, arguments):
    if event == "open" and os.path.isdir(arguments[0]):
        raise PermissionError(13, "Permission denied")
sys.addaudithook(refuse_folders)
from coordinator_client.cli import main
main()
"""
REGISTER = "register", "web", "--address", "127.0.0.1", "--port", "80"


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("node"), 1) as nodes:
        yield sys.executable, "-c", WINDOWS, "--endpoints", *nodes.endpoints


@pytest.mark.parametrize("words", ["--help", "services", "put /a b", "snapshot save backup"])
def test_commands_work(program, words, tmp_path) -> None:
    done = subprocess.run([*program, *words.split()], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_an_instance_is_registered_until_a_signal_arrives(program) -> None:
    with subprocess.Popen([*program, *REGISTER], stdout=subprocess.PIPE) as running:
        line = running.stdout.readline()
        running.terminate()
    assert line.startswith(b"registered") and running.returncode == 0


@pytest.mark.parametrize("words", [("lock", "job"), REGISTER])
def test_running_a_command_is_refused(program, words) -> None:
    done = subprocess.run([*program, *words, "--", "true"], capture_output=True, text=True)
    assert done.returncode == 2 and "Linux or macOS" in done.stderr
