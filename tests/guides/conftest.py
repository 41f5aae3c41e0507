"""A cluster for each test, its client, and a folder for servers that refuse to run as root."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from coordinator_client import connect
from tests.cluster.conftest import cluster  # noqa: F401
from tests.guides.programs import USER, WAIT_S


@pytest.fixture
def client(cluster):  # noqa: F811
    with connect(cluster.endpoints, timeout_s=WAIT_S) as client:
        yield client


@pytest.fixture
def folder():
    """Unlike `tmp_path`, this folder can be reached by the user who runs the servers."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        if os.getuid() == 0:
            shutil.chown(name, USER)
        yield Path(name)
