"""Keeps aiohttp from sending a request twice.

If the connection of a GET, PUT or DELETE breaks, aiohttp repeats the request, even if that connection was new. It
reports only the second attempt, so a `ClientConnectorError` may belong to a request that the server has applied.
"""

import aiohttp


async def send_once(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """A middleware for aiohttp's sessions. With it, a `ClientConnectorError` means that the request was not sent."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        # aiohttp retries after these two exceptions. Raise their base class instead, which causes no retry.
        raise aiohttp.ClientConnectionError(str(error)) from error
