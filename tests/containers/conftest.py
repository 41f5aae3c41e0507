"""Builds the container image once for all tests."""

import shutil
from collections.abc import Iterator

import pytest

from tests.containers.engine import Image, build


@pytest.fixture(scope="session")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Image]:
    folder = tmp_path_factory.mktemp("image")
    yield build(folder)
    shutil.rmtree(folder)
