"""Gives a test the source of an earlier commit, or skips the test."""

from pathlib import Path

import pytest

from tests.faults import releases


def source_of(commit: str, folder: Path) -> Path:
    source = releases.unpack(commit, folder / commit)
    if source is None:
        pytest.skip(f"the history does not contain {commit}")
    return source
