"""Sets up logging: one line for each event, as text or JSON, on standard error."""

import atexit
import contextlib
import io
import logging
import sys
from typing import TextIO, cast

import structlog

from coordinator_common.printing import visible
from coordinator_common.standard_streams import drop_output


class LossyStream:
    """The output of the log. If it can't be written, because its reader is gone or the disk is full, lines are lost.

    It is no subclass of `io.IOBase`, whose finalizer would call `flush` after Python has cleared this module.
    """

    def __init__(self, file: TextIO) -> None:
        self._file = file

    def write(self, text: str) -> int:
        """Writes text; ignores errors."""
        with contextlib.suppress(OSError, ValueError):
            self._file.write(text)
        return len(text)

    def flush(self) -> None:
        """Flushes the output; ignores errors."""
        with contextlib.suppress(OSError, ValueError):
            self._file.flush()


def configure(level: str, form: str) -> None:
    """Sets up logging for this process; `form` is `text` or `json`."""
    renderer: structlog.typing.Processor = (
        structlog.processors.JSONRenderer()
        if form == "json"
        else structlog.dev.ConsoleRenderer(
            colors=sys.stderr.isatty(),
            exception_formatter=_print_traceback,
        )
    )
    prepare: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.StackInfoRenderer(),
        # JSON escapes control characters by itself.
        *([structlog.processors.format_exc_info] if form == "json" else [_keep_to_one_line]),
    ]
    file = cast(TextIO, LossyStream(sys.stderr))
    atexit.register(_drop_unwritten)
    number = logging.getLevelNamesMapping()[level.upper()]
    structlog.configure(
        processors=[*prepare, renderer],
        wrapper_class=structlog.make_filtering_bound_logger(number),
        logger_factory=structlog.PrintLoggerFactory(file),
        cache_logger_on_first_use=True,
    )
    # Modules that use the standard library's logging, and third-party packages, are logged in the same format.
    handler = logging.StreamHandler(file)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=prepare,
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, renderer],
        )
    )
    logging.basicConfig(level=logging.WARNING, handlers=[handler])
    logging.getLogger("coordinator").setLevel(number)


def _drop_unwritten() -> None:
    """Discards buffered log lines that can't be written, because they would make Python exit with code 120."""
    try:
        sys.stderr.flush()
    except OSError, ValueError:
        drop_output(sys.stderr)


def _keep_to_one_line(
    logger: object, method: str, event: structlog.typing.EventDict
) -> structlog.typing.EventDict:
    """Escapes control characters, which names and values from clients may contain."""
    return {
        name: visible(value) if isinstance(value, str) and name != "stack" else value
        for name, value in event.items()
    }


def _print_traceback(file: TextIO, error: structlog.typing.ExcInfo) -> None:
    lines = io.StringIO()
    structlog.dev.plain_traceback(lines, error)
    file.write("\n".join(map(visible, lines.getvalue().split("\n"))))
