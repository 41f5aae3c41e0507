"""A helper process that cleans up after a bridge has crashed.

It removes the instances that the bridge has copied into a registry, for registries that might not expire them.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable

from coordinator.tools.bridge.registry import MALFORMED, OURS, Refused, Registry, Unavailable

CACHE_S = 35.0
"""The minimum duration of the cleanup.

Eureka caches its instance lists, so an instance that the bridge copied may take 30 seconds to appear in them.
"""
RETRY_S = 600.0
"""How long the process keeps retrying while the registry is down."""


class Cleaner:
    """A child process that calls `work` when the bridge's process exits, for whatever reason."""

    def __init__(self, work: Callable[[], None]) -> None:
        """Forks the child. Call this before starting any event loop or thread."""
        ended, alive = os.pipe()
        self.pid = os.fork()
        if self.pid:
            os.close(ended)
            return
        try:
            os.close(alive)
            # Detach the child, so that it gets no Ctrl-C and does not keep the bridge's output pipes open.
            os.setsid()
            for stream in range(3):
                os.dup2(os.open(os.devnull, os.O_RDWR), stream)
            os.read(ended, 1)
            work()
        finally:
            os._exit(0)

    def dismiss(self) -> None:
        """Kills the child, which is not needed after a clean shutdown of the bridge."""
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)


async def clean(registry: Registry, ttl_s: int) -> None:
    """Removes the copied instances from a registry, unless another bridge starts renewing them within about one TTL."""
    clock = asyncio.get_running_loop().time
    began = clock()
    while clock() < began + RETRY_S:
        await asyncio.sleep(ttl_s / 2)
        last = clock() > began + CACHE_S
        with contextlib.suppress(Unavailable, Refused, *MALFORMED):
            await registry.sweep([i for i in await registry.read() if i.is_copy_from(OURS)])
            if last:
                return
