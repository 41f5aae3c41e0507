"""The logger of the client library."""

from __future__ import annotations

import functools
import logging
import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

postponement = ContextVar[Callable[[Callable[[], None]], None] | None]("postponement", default=None)
"""The function that passes a thread's log calls to the waiting caller for which the thread works, or None.

See `coordinator_client._process.handover`.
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
