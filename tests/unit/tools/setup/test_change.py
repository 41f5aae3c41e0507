"""A change to a node's installation is applied completely or not at all, wherever it is interrupted."""

import contextlib
import fcntl
import itertools
import os
import subprocess
import sys

import pytest

from coordinator.tools.setup import change as module
from coordinator.tools.setup.change import changing, settle

BEFORE = {"etc/key": "old", "etc/gone": "old", "data/log": "old"}
AFTER = {"etc/key": "new", "etc/added": "new", "data/log": "new", "earlier/log": "old"}


class PowerCut(BaseException):
    pass


class Machine:
    def __init__(self, top):
        self.top, self.plans, self.running, self.broken = top, top / "plans", True, False
        for name, text in BEFORE.items():
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            (top / name).write_text(text)

    def systemctl(self, verb, check=True):
        if verb == "start" and check and self.broken:
            raise RuntimeError("it does not start")
        self.running = {"start": True, "stop": False}.get(verb, self.running)
        return self.running

    def change(self):
        with changing(self.plans, self.systemctl) as change:
            change.put(self.top / "etc/key", b"new", 0o600)
            change.put(self.top / "etc/added", b"new", 0o600)
            change.remove(self.top / "etc/gone")
            draft, _ = change.replace_data(self.top / "data")
            draft.mkdir()
            (draft / "log").write_text("new")
            change.apply(restart=True)

    def files(self):
        names = {"data.before": "earlier", "data.new": "tried"}
        return {
            f"{names.get(file.parent.name.partition('-')[0], file.parent.name)}/{file.name}": file.read_text()
            for file in self.top.glob("*/*")
            if file.parent != self.plans
        }


@pytest.mark.ci
@pytest.mark.parametrize("broken", [False, True])
def test_a_power_cut_at_any_step_leaves_all_or_nothing(tmp_path, monkeypatch, broken):
    monkeypatch.setattr(module, "_watched", lambda *_: contextlib.nullcontext())
    monkeypatch.setattr(os, "fsync", lambda _: None)
    undone = [BEFORE, *[BEFORE | {"tried/log": "new"}] * broken]
    outcomes = []
    for steps in itertools.count():
        machine, counter = Machine(tmp_path / str(steps)), itertools.count()
        machine.broken = broken

        def cut(real, counter=counter, steps=steps):
            def call(*arguments, **options):
                if next(counter) >= steps:
                    raise PowerCut
                return real(*arguments, **options)

            return call

        with monkeypatch.context() as patch, contextlib.suppress(PowerCut, RuntimeError):
            for name in ("rename", "replace", "link", "unlink"):
                patch.setattr(os, name, cut(getattr(os, name)))
            patch.setattr(machine, "systemctl", cut(machine.systemctl))
            machine.change()
        settle(machine.plans, machine.systemctl)
        outcomes.append(machine.files())
        assert outcomes[-1] in (*undone, AFTER) and machine.running, steps
        if next(counter) <= steps:
            break
    assert outcomes[0] == BEFORE and outcomes[-1] == (undone[-1] if broken else AFTER)


@pytest.mark.ci
def test_data_that_the_node_may_have_written_to_stays_when_the_command_is_interrupted(tmp_path):
    machine = Machine(tmp_path)

    def systemctl(verb, check=True):
        if verb == "start" and check:
            raise KeyboardInterrupt
        return True

    machine.systemctl = systemctl
    with pytest.raises(KeyboardInterrupt):
        machine.change()
    assert machine.files() == AFTER


def test_a_new_machine_has_no_data_to_move_aside(tmp_path):
    machine = Machine(tmp_path)
    with changing(machine.plans, machine.systemctl) as change:
        change.replace_data(tmp_path / "missing/data")
        change.apply(restart=True)
    assert machine.files() == BEFORE and machine.running


def test_one_change_at_a_time(tmp_path):
    machine = Machine(tmp_path)
    with changing(machine.plans, machine.systemctl), pytest.raises(BlockingIOError):
        machine.change()
    assert machine.files() == BEFORE


KILLED = """
import os, pathlib, runpy, sys
top = pathlib.Path(sys.argv[2])
def systemctl(verb, check=True):
    return verb != "start" or os.kill(os.getpid(), 9)
with runpy.run_path(sys.argv[1])["changing"](top / "plans", systemctl) as change:
    change.put(top / "etc/key", b"new", 0o600)
    change.apply(restart=True)
"""


@pytest.mark.ci
def test_the_watcher_undoes_the_change_of_a_killed_command_and_starts_the_node(tmp_path):
    machine = Machine(tmp_path / "machine")
    (tmp_path / "systemctl").write_text(f'#!/bin/sh\necho "$1" >>{tmp_path}/calls\n')
    (tmp_path / "systemctl").chmod(0o755)
    command = [sys.executable, "-c", KILLED, module.__file__, machine.top]
    assert subprocess.run(command, env=os.environ | {"PATH": str(tmp_path)}).returncode == -9
    lock = os.open(machine.plans, os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.close(lock)
    assert machine.files() == BEFORE and (tmp_path / "calls").read_text().endswith("start\n")
