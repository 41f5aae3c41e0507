"""What a node does to start quickly and with little memory."""

import gc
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
