"""What a node does to start quickly and with little memory."""

import ast
import gc
import importlib
import inspect
import re
from pathlib import Path
from typing import get_type_hints

from coordinator.cli import UNANNOTATED
from coordinator_common.quick_imports import drop_annotations


def test_only_the_functions_of_the_named_modules_lose_their_annotations(monkeypatch) -> None:
    def dropped(number: int) -> None: ...

    def kept(number: int) -> None: ...

    class Record:
        number: int

    dropped.__module__ = Record.__module__ = "some.module"
    monkeypatch.setattr(gc, "get_objects", lambda: [dropped, kept, Record])
    drop_annotations(("some.",))
    assert [bool(get_type_hints(each)) for each in (dropped, kept, Record)] == [False, True, True]


def test_packages_without_annotations_have_no_endpoints_and_no_workers() -> None:
    for prefix in UNANNOTATED:
        for file in Path(__file__).parents[3].joinpath(*prefix.split(".")).rglob("*.py"):
            text = file.read_text()
            assert "coordinator.http_framework" not in text and "work.workers" not in text, file


def test_only_endpoints_and_jobs_have_their_annotations_read() -> None:
    """A new reader of annotations must not be given functions from the packages in `UNANNOTATED`."""
    reads = re.compile(
        r"get_type_hints|annotationlib|__annotat|get_annotations|singledispatch|getfullargspec"
        r"|inspect\.signature|from inspect import.*signature"
    )
    root, readers, jobs = Path(__file__).parents[3], set(), set()
    for file in (
        *root.glob("coordinator/**/*.py"),
        *root.glob("client/coordinator_common/**/*.py"),
    ):
        text, name = file.read_text(), ".".join(file.relative_to(root).with_suffix("").parts)
        if reads.search(text):
            readers.add(name.removeprefix("client."))
        if re.search(r"workers\.run\(|\brun\(\s*call,", text):
            jobs |= functions_given_to_run(text, vars(importlib.import_module(name)))
    assert readers == {
        "coordinator.http_framework.endpoints",
        "coordinator.work.process",
        "coordinator.work.workers",
        "coordinator_common.configuration.shapes",  # reads those of classes, which are kept
        "coordinator_common.quick_imports",
    }
    assert jobs and not [job for job in jobs if job.__module__.startswith(UNANNOTATED)]


def functions_given_to_run(source: str, names: dict) -> set:
    found = set()
    for call in ast.walk(ast.parse(source)):
        if isinstance(call, ast.Call) and ast.unparse(call.func).rpartition(".")[2] == "run":
            for argument in call.args:
                first, *others = ast.unparse(argument).split(".")
                value = names.get(first)
                for other in others:
                    value = getattr(value, other, None)
                if inspect.isfunction(value):
                    found.add(value)
    return found
