"""The links between the programs and the nodes, which a crash cuts. They run in a thread of their own.

All programs share the test's event loop. In that loop, a link would need several turns to pass each packet on. On a
starved machine, a TLS handshake would then outlast the library's timeouts, which no real network causes.
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import closing, contextmanager

from tests.faults.links import Link


@contextmanager
def network() -> Iterator[Callable[..., Link]]:
    """Starts the thread, and yields a replacement for the class `Link`."""

    async def aside(work: Coroutine) -> None:
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))

    class LinkAside(Link):
        async def start(self) -> None:
            await aside(super().start())

        async def stop(self) -> None:
            await aside(super().stop())

        async def drop(self) -> None:
            await aside(super().drop())

        def heal(self) -> None:
            for way in self._there, self._back:
                loop.call_soon_threadsafe(way.heal)

    with closing(asyncio.new_event_loop()) as loop:
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            yield LinkAside
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
