"""What lets the client notice a fork that it is not told of."""

from __future__ import annotations

import inspect
import os
import socket
import sys
from types import SimpleNamespace

import pytest

import coordinator_client
from coordinator_client import NotUsableHere, aio
from coordinator_client._process import forks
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


def test_where_threads_do_not_run_the_error_names_the_option(blocking, monkeypatch):
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(has_threads=0))
    for use in (
        lambda: blocking.cache("/c/"),
        lambda: blocking.discover("web"),
        lambda: blocking.config("app"),
        lambda: blocking.register("web", "127.0.0.1", 80),
        blocking.flags,
    ):
        with pytest.raises(NotUsableHere, match="--enable-threads"):
            use()
    assert blocking.put("/a").revision


def test_the_hook_for_uwsgi_keeps_that_of_the_program(monkeypatch):
    noticed = []
    uwsgi = SimpleNamespace(post_fork_hook=lambda: noticed.append(not forks.unnoticed()))
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi)
    forks._hook_into_uwsgi()
    without_hooks(monkeypatch)
    assert in_child(lambda: (uwsgi.post_fork_hook(), noticed)[1]) == [True]
