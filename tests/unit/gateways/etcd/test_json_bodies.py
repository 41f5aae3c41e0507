"""How long the JSON gateway waits for a body that arrives slowly."""

import asyncio
from unittest.mock import Mock

import pytest
from aiohttp import StreamReader, web
from aiohttp.test_utils import make_mocked_request

from coordinator.errors import RequestError, Status
from coordinator.gateways.etcd.json_gateway import JsonGateway
from coordinator.plugins.interface import ANONYMOUS_SIZE_BYTES_MAX
from coordinator.settings.core import Timing

pytestmark = pytest.mark.virtual_clock

LOG_IN = RequestError(Status.UNAUTHENTICATED, "UNAUTHENTICATED", "log in")


async def upload(require_user: Mock, at_once_bytes: int) -> bytes:
    """Sends the start of a body at once, and then one byte each second for a minute."""
    body = StreamReader(Mock(), 1 << 20, loop=asyncio.get_running_loop())
    request = make_mocked_request("POST", "/v3/kv/put", payload=body)
    gateway = JsonGateway(Mock(timing=Timing()), [], require_user)
    reading = asyncio.create_task(gateway._body_of(request))
    body.feed_data(b" " * at_once_bytes)
    for _ in range(60):
        await asyncio.sleep(1)
        body.feed_data(b" ")
    body.feed_eof()
    return await reading


async def test_a_user_may_send_a_large_body_slowly() -> None:
    assert len(await upload(Mock(), ANONYMOUS_SIZE_BYTES_MAX)) == ANONYMOUS_SIZE_BYTES_MAX + 60


async def test_a_small_body_may_be_slow_without_a_login() -> None:
    assert len(await upload(Mock(side_effect=LOG_IN), 40)) == 100


async def test_a_large_body_is_not_kept_without_a_login() -> None:
    require_user = Mock(side_effect=LOG_IN)
    with pytest.raises(web.HTTPRequestTimeout):
        await upload(require_user, ANONYMOUS_SIZE_BYTES_MAX)
    # Each refusal goes to the audit log.
    require_user.assert_called_once()
