"""The command `coordctl`, described in docs/guides/coordctl.md. It needs the optional dependencies `cli`."""

import importlib.util
import io
import logging
import signal
import sys

from coordctl.processes import environment
from coordinator_common.quick_imports import quick_imports
from coordinator_common.standard_streams import open_missing

EXIT_USAGE = 2


def main() -> None:
    """Runs `coordctl` with the arguments of this process, and exits with its code."""
    open_missing()
    missing = [name for name in ("click", "rich") if importlib.util.find_spec(name) is None]
    if missing:
        print(
            f"coordctl needs {' and '.join(missing)}, which are not installed. Install them with\n"
            f"    pip install {' '.join(missing)}",
            file=sys.stderr,
        )
        sys.exit(EXIT_USAGE)
    # Silence grpc, which reads this variable when it is imported. Its own log messages would only repeat our errors.
    environment.set_default("GRPC_VERBOSITY", "NONE")
    # Ctrl-C during the imports ends the program without a traceback.
    interrupted = signal.getsignal(signal.SIGINT)
    if interrupted is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    with quick_imports():
        from coordctl.commands import root
        from coordctl.options import StandardError

        # Import the requested subcommand now, so that its import also runs under `quick_imports`. It is taken to be the
        # first argument that matches a command's name. If that argument is really an option's value, the right command
        # is imported later.
        root.commands.get(next((word for word in sys.argv[1:] if word in root.commands), ""))

    signal.signal(signal.SIGINT, interrupted)

    if isinstance(sys.stdout, io.TextIOWrapper):
        # Characters that the locale can't encode are escaped instead of raising an error.
        sys.stdout.reconfigure(errors="backslashreplace")
    # The client library's warnings may quote untrusted text, so print them with the same escaping as errors.
    logging.lastResort = StandardError(logging.WARNING)
    # Failover warnings would only repeat the error that a command prints when no node answers.
    logging.getLogger("coordinator_client.failover").setLevel(logging.ERROR)
    # On Windows, click would replace `*`, `~` and `$NAME` in keys and values, even in quoted ones.
    root(prog_name="coordctl", windows_expand_args=False)
