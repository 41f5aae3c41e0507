from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from coordinator.settings.core import Limits
from tests.unit.gateways.rest.conftest import Rest, serving


@pytest.fixture
async def rest(tmp_path: Path) -> AsyncIterator[Rest]:
    async with serving(tmp_path, Limits()) as rest:
        yield rest
