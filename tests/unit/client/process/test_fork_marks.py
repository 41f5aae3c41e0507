"""Tests how the client detects a fork that does not run Python's fork hooks."""

import inspect
import os
import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest

import coordinator_client
from coordinator_client import aio
from coordinator_client._process import forks, uwsgi
from tests.unit.client.children import in_child, without_hooks


@pytest.mark.parametrize("module", [coordinator_client, aio])
def test_every_class_that_uses_a_client_checks_for_a_fork(module):
    named = [getattr(module, name) for name in module.__all__]
    classes = [each for each in named if inspect.isclass(each) and "sync." in each.__module__]
    # An RWLock only makes locks.
    assert [each.__name__ for each in classes if not issubclass(each, forks.Checked)] == ["RWLock"]


@pytest.mark.parametrize("make_mark", [forks._make_mark, forks._ProcessId])
def test_no_child_inherits_the_mark(make_mark):
    mark = make_mark()
    mark[0] = 1
    assert not in_child(lambda: mark[0]) and mark[0]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux wipes memory")
def test_a_child_with_the_process_id_of_its_parent_is_noticed(monkeypatch):
    without_hooks(monkeypatch)
    own = os.getpid()
    monkeypatch.setattr(os, "getpid", lambda: own)
    assert in_child(forks.generation) == forks.generation() + 1


def test_a_descriptor_that_stands_for_another_file_is_left_alone():
    one, other = socket.socketpair()
    with one, other:
        descriptor = forks.Descriptor(one.fileno())
        os.dup2(other.fileno(), one.fileno())
        descriptor.drop()
        assert os.path.sameopenfile(one.fileno(), other.fileno())


def test_the_hook_for_uwsgi_keeps_that_of_the_program(monkeypatch):
    noticed = []
    module = SimpleNamespace(post_fork_hook=lambda: noticed.append(not forks.unnoticed()))
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    uwsgi.after_fork(forks.check)
    without_hooks(monkeypatch)
    assert in_child(lambda: (module.post_fork_hook(), noticed)[1]) == [True]


@pytest.mark.parametrize(
    ("master", "hooks", "warnings"),
    [(True, None, 1), (True, b"False", 1), (True, True, 0), (True, b"true", 0), (False, None, 1)],
)
def test_a_uwsgi_that_forks_unsafely_is_warned(
    blocking, monkeypatch, caplog, master, hooks, warnings
):
    options = {} if hooks is None else {"py-call-uwsgi-fork-hooks": hooks}
    module = SimpleNamespace(
        has_threads=1, masterpid=os.getpid if master else int, opt=options, worker_id=int
    )
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    monkeypatch.setattr(uwsgi, "_threads_started", False)
    uwsgi._warn.cache_clear()
    with blocking.cache("/a/"), blocking.cache("/b/"):
        assert caplog.text.count("--lazy-apps") == warnings


@pytest.mark.parametrize("option", ["master", "processes", "mule", "mules", "mount", uwsgi.HOOKS])
def test_uwsgi_gets_fork_hooks_unless_they_do_harm(monkeypatch, caplog, option):
    master = int if option == "processes" else os.getpid
    module = SimpleNamespace(has_threads=1, masterpid=master, opt={option: b"0"}, worker_id=int)
    calls = []
    program = SimpleNamespace(uwsgi_manage_opt=lambda *given: calls.append(given) or 1)
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    monkeypatch.setattr("ctypes.PyDLL", lambda _: program)
    monkeypatch.setattr(uwsgi, "_threads_started", False)
    uwsgi._warn.cache_clear()
    uwsgi.note_thread()
    uwsgi.note_thread()
    harmless = option in ("master", "processes")
    assert calls == ([(b"py-call-uwsgi-fork-hooks", None)] if harmless else [])
    assert ("may hang" in caplog.text) == (not calls)


def test_before_uwsgi_forks_a_call_waits_until_its_threads_rest(monkeypatch):
    module = SimpleNamespace(has_threads=1, masterpid=int, opt={}, worker_id=int)
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    used_s, pauses = iter([0.0, 0.01, 0.01, 0.02, 0.02, 0.02]), []
    clocks = SimpleNamespace(process_time=used_s.__next__, thread_time=float, sleep=pauses.append)
    monkeypatch.setattr(uwsgi, "time", clocks)
    uwsgi.resting(uwsgi.note_thread)()
    uwsgi.resting(int)()
    assert pauses == [uwsgi.REST_S] * 3


@pytest.mark.ci
def test_a_child_exits_without_a_traceback(stage_thread):
    program = """
import atexit, os, sys
from coordinator_client import connect
client = connect(sys.argv[1], transport="http2")
atexit.register(client.close)
client.put("/before")
cache = client.cache("/c/").open()
if os.fork():
    os.wait()
"""
    command = [sys.executable, "-W", "ignore", "-c", program, stage_thread.addresses]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    assert done.stderr == ""
