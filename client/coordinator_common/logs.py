"""The logger of the client library."""

import functools
import logging
import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

postponement = ContextVar[Callable[[Callable[[], None]], None] | None]("postponement", default=None)
"""The function that defers the current thread's log calls, or None if the thread logs directly.

The library runs some calls in a helper thread while the calling thread waits. The helper sets this variable, so that
its log records are emitted by the calling thread. See `coordinator_client._process.handover`.
"""


class _Log(logging.LoggerAdapter[logging.Logger]):
    def log(self, level: int, msg: object, *args: object, **named: Any) -> None:
        if (postpone := postponement.get()) is None:
            self.logger.log(level, msg, *args, stacklevel=2, **named)
            return
        if named.get("exc_info") is True:
            named["exc_info"] = sys.exception()
        postpone(functools.partial(self.logger.log, level, msg, *args, **named))


log = _Log(logging.getLogger("coordinator_client"))
