"""Builds the guest's image once for all tests."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.systemd.image import build


@pytest.fixture(scope="session")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    build(folder := tmp_path_factory.mktemp("image"))
    yield folder
    shutil.rmtree(folder)
